package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// Together, the workers send more requests than a miner may send in a second.
const workers, rounds = 6, 3

// A client that may use all keys with a prefix.
type user struct {
	*clientv3.Client
	ctx    context.Context
	prefix string
}

// Uses watches, locks and elections with etcd's client. etcd itself passes the same checks.
func useClient(url, prefix string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	u := user{must(clientv3.New(clientv3.Config{Endpoints: []string{url}})), ctx, prefix}
	u.watchIDs()
	u.lockService()
	u.electionService()
	u.busyWorkers()
	fmt.Println("passed")
}

// Prints each value that a key has had, and each new one.
func watch(url, key string) {
	client := must(clientv3.New(clientv3.Config{Endpoints: []string{url}}))
	for response := range client.Watch(context.Background(), key, clientv3.WithRev(1)) {
		check(response.Err())
		for _, event := range response.Events {
			fmt.Println(string(event.Kv.Value))
		}
	}
}

func (u user) watchIDs() {
	stream := must(pb.NewWatchClient(u.ActiveConnection()).Watch(u.ctx))
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(u.prefix + "watched")}}
	cancelFirst := &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 0}}
	check(stream.Send(&pb.WatchRequest{RequestUnion: create}))
	equal("first id", must(stream.Recv()).WatchId, 0)
	check(stream.Send(&pb.WatchRequest{RequestUnion: cancelFirst}))
	equal("cancelled", must(stream.Recv()).Canceled, true)
	check(stream.Send(&pb.WatchRequest{RequestUnion: create}))
	equal("second id", must(stream.Recv()).WatchId, 1)
	check(stream.Send(&pb.WatchRequest{RequestUnion: cancelFirst}))
	must(u.Put(u.ctx, u.prefix+"watched", ""))
	equal("events after a repeated cancel", len(must(stream.Recv()).Events), 1)
}

func (u user) lockService() {
	locks, name := lockpb.NewLockClient(u.ActiveConnection()), u.prefix+"lock"
	lock := func(ctx context.Context, lease int64) (*lockpb.LockResponse, error) {
		return locks.Lock(ctx, &lockpb.LockRequest{Name: []byte(name), Lease: lease})
	}
	holder, waiter := u.lease(), u.lease()
	key := string(must(lock(u.ctx, holder)).Key)
	equal("key", key, fmt.Sprintf("%s/%x", name, holder))
	equal("key of a repeated call", string(must(lock(u.ctx, holder)).Key), key)
	_, err := lock(u.ctx, 1)
	failsWith(err, "requested lease not found")
	mutex := concurrency.NewMutex(must(concurrency.NewSession(u.Client)), name)
	equal("a mutex respects the lock", errors.Is(mutex.TryLock(u.ctx), concurrency.ErrLocked), true)

	impatient, giveUp := context.WithCancel(u.ctx)
	go lock(impatient, u.lease())
	u.untilQueueHas(name, 2)
	giveUp()
	u.untilQueueHas(name, 1)

	next := make(chan []byte, 1)
	go func() { next <- must(lock(u.ctx, waiter)).Key }()
	u.untilQueueHas(name, 2)
	equal("holders beside the first one", len(next), 0)
	must(u.Revoke(u.ctx, clientv3.LeaseID(holder)))
	must(locks.Unlock(u.ctx, &lockpb.UnlockRequest{Key: <-next}))

	withoutLease := must(lock(u.ctx, 0)).Key
	lease := clientv3.LeaseID(must(u.Get(u.ctx, string(withoutLease))).Kvs[0].Lease)
	equal("default time to live", must(u.TimeToLive(u.ctx, lease)).GrantedTTL, 60)
}

func (u user) electionService() {
	elections, name := electionpb.NewElectionClient(u.ActiveConnection()), []byte(u.prefix+"election")
	campaign := func(value string) *electionpb.LeaderKey {
		request := &electionpb.CampaignRequest{Name: name, Lease: u.lease(), Value: []byte(value)}
		return must(elections.Campaign(u.ctx, request)).Leader
	}
	proclaim := func(leader *electionpb.LeaderKey, value string) error {
		_, err := elections.Proclaim(u.ctx, &electionpb.ProclaimRequest{Leader: leader, Value: []byte(value)})
		return err
	}
	_, err := elections.Leader(u.ctx, &electionpb.LeaderRequest{Name: name})
	failsWith(err, "election: no leader")
	failsWith(proclaim(nil, ""), `"leader" field must be provided`)

	first := campaign("a")
	observer := must(elections.Observe(u.ctx, &electionpb.LeaderRequest{Name: name}))
	observed := func(value string) { equal("observed value", string(must(observer.Recv()).Kv.Value), value) }
	observed("a")
	second := make(chan *electionpb.LeaderKey, 1)
	go func() { second <- campaign("d") }()
	u.untilQueueHas(string(name), 2)
	check(proclaim(first, "b"))
	check(proclaim(first, "c"))
	equal("leader", string(must(elections.Leader(u.ctx, &electionpb.LeaderRequest{Name: name})).Kv.Value), "c")
	observed("b")
	observed("c")
	must(elections.Resign(u.ctx, &electionpb.ResignRequest{Leader: first}))
	observed("d")
	failsWith(proclaim(first, ""), "election: not leader")
	must(elections.Resign(u.ctx, &electionpb.ResignRequest{Leader: <-second}))
	campaign("e")
	observed("e")
}

// Workers count up under one lock, which half of them take with a mutex and half with the service. Then they count with transactions.
func (u user) busyWorkers() {
	locks, name := lockpb.NewLockClient(u.ActiveConnection()), u.prefix+"busy"
	counters := []string{u.prefix + "with-lock", u.prefix + "with-stm"}
	count := func() {
		value := must(u.Get(u.ctx, counters[0])).Kvs[0].Value
		must(u.Put(u.ctx, counters[0], successor(string(value))))
	}
	for _, counter := range counters {
		must(u.Put(u.ctx, counter, "0"))
	}
	var running sync.WaitGroup
	for worker := range workers {
		running.Go(func() {
			session := must(concurrency.NewSession(u.Client))
			for range rounds {
				if worker%2 == 0 {
					mutex := concurrency.NewMutex(session, name)
					check(mutex.Lock(u.ctx))
					count()
					check(mutex.Unlock(u.ctx))
				} else {
					held := must(locks.Lock(u.ctx, &lockpb.LockRequest{Name: []byte(name), Lease: int64(session.Lease())}))
					count()
					must(locks.Unlock(u.ctx, &lockpb.UnlockRequest{Key: held.Key}))
				}
			}
			must(concurrency.NewSTM(u.Client, func(stm concurrency.STM) error {
				stm.Put(counters[1], successor(stm.Get(counters[1])))
				return nil
			}))
		})
	}
	running.Wait()
	for at, expected := range []int{workers * rounds, workers} {
		equal(counters[at], string(must(u.Get(u.ctx, counters[at])).Kvs[0].Value), strconv.Itoa(expected))
	}
}

func (u user) lease() int64 {
	return int64(must(u.Grant(u.ctx, 600)).ID)
}

func (u user) untilQueueHas(name string, count int64) {
	ctx, cancel := context.WithCancel(u.ctx)
	defer cancel()
	changes := u.Watch(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	for range changes {
		if must(u.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())).Count == count {
			return
		}
	}
	fail(name, "never has", count, "keys")
}

func successor(number string) string {
	return strconv.Itoa(must(strconv.Atoi(number)) + 1)
}

// Panics, so that the output shows the line.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T comparable](what string, found, expected T) {
	if found != expected {
		panic(fmt.Sprintf("%s: %v instead of %v", what, found, expected))
	}
}

func failsWith(err error, text string) {
	if err == nil || !strings.Contains(err.Error(), text) {
		panic(fmt.Sprintf("%v instead of the error %q", err, text))
	}
}
