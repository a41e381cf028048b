// Command judges has etcd's own programs in one binary, so that what they share is compiled once:
//
//	judges etcd FLAGS         the server, to compare with
//	judges etcdctl FLAGS      the client
//	judges benchmark FLAGS    the load generator
//	judges history SEED URLS  the checker of etcd's robustness tests, with its traffic on an empty store until the standard input ends
//	judges puts SEED URLS TIMEOUT  the same with values that are all different, for a store whose servers fail
//	judges faulty SEED FAULT ADDRESS URLS  a server between the checker and a store that makes a mistake now and then
//	judges client URL PREFIX  checks watches, locks and elections with keys that have this prefix
//	judges watch URL KEY      prints each value of a key, and does not ask for a leader
//	judges miners CA_FILE HOTKEY=URL...  answers the tasks of a benchmark for many miners
//
//go:debug randseednop=0
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdctl/v3/ctlv3"
	"go.etcd.io/etcd/server/v3/etcdmain"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.etcd.io/etcd/v3/tools/benchmark/cmd"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

func main() {
	if len(os.Args) < 2 {
		fail("use one of: etcd, etcdctl, benchmark, history, puts, faulty, client, watch, miners")
	}
	os.Args = os.Args[1:]
	switch os.Args[0] {
	case "etcd":
		etcdmain.Main(os.Args)
	case "etcdctl":
		ctlv3.MustStart()
	case "benchmark":
		if cmd.RootCmd.Execute() != nil {
			os.Exit(1)
		}
	case "history":
		seed(os.Args[1])
		// A delete or a lease without a response is in doubt, and many doubts keep the checker busy for hours.
		traffic.RequestTimeout = 30 * time.Second
		history(strings.Split(os.Args[2], ","), traffic.EtcdPutDeleteLease)
	case "puts":
		seed(os.Args[1])
		// The history shows what became of each put without a response, so clients can give up early.
		timeout, err := time.ParseDuration(os.Args[3])
		if err != nil {
			fail(err)
		}
		traffic.RequestTimeout = timeout
		history(strings.Split(os.Args[2], ","), traffic.EtcdPut)
	case "faulty":
		seed(os.Args[1])
		faulty(os.Args[2], os.Args[3], strings.Split(os.Args[4], ","))
	case "client":
		useClient(os.Args[1], os.Args[2])
	case "watch":
		watch(os.Args[1], os.Args[2])
	case "miners":
		answerTasks(os.Args[1], os.Args[2:])
	default:
		fail("unknown judge", os.Args[0])
	}
}

// Seeds the global generator, which etcd's traffic uses. The order of concurrent requests still differs between two runs.
func seed(text string) {
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		fail(err)
	}
	rand.Seed(int64(number))
}

func history(endpoints []string, requests traffic.Traffic) {
	ctx, log, finish := context.Background(), zap.NewNop(), make(chan struct{})
	set := client.NewSet(identity.NewIDProvider(), time.Now())
	if err := traffic.CheckEmptyDatabaseAtStart(ctx, log, endpoints, set); err != nil {
		fail(err)
	}
	var running sync.WaitGroup
	limiter, keys := rate.NewLimiter(200, 200), traffic.NewKeyStore(10, "key")
	profile := traffic.KeyValue{MemberClientCount: 6, ClusterClientCount: 2}
	traffic.SimulateKeyValueTraffic(ctx, &running, &profile, endpoints, set, requests, traffic.RunTrafficLoopParam{
		QPSLimiter:                         limiter,
		IDs:                                set.IdentityProvider(),
		LeaseIDStorage:                     identity.NewLeaseIDStorage(),
		Finish:                             finish,
		NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(3),
		KeyStore:                           keys,
	})
	watches := traffic.Watch{MemberClientCount: 3, ClusterClientCount: 1, RevisionOffsetRange: traffic.Range{Min: -100, Max: 100}}
	traffic.SimulateWatchTraffic(ctx, &running, &watches, endpoints, set, requests, traffic.RunWatchLoopParam{
		Config:     watches,
		QPSLimiter: rate.NewLimiter(20, 20),
		KeyStore:   keys,
		Finish:     finish,
		Logger:     log,
	})
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		fail(err)
	}
	close(finish)
	running.Wait()
	// The checker needs a last request that succeeds.
	last, err := set.NewClient(endpoints)
	if err != nil {
		fail(err)
	}
	var end *clientv3.PutResponse
	for attempt := 0; end == nil; attempt++ {
		if end, err = last.Put(ctx, "tombstone", "true"); err != nil {
			if attempt == 20 {
				fail(err)
			}
			time.Sleep(500 * time.Millisecond)
		}
	}
	known, err := committed(last.Watch(ctx, "", 2, true, false, false), end.Header.Revision)
	if err != nil {
		fail("cannot read the history:", err)
	}
	reports := set.Reports()
	// Leases change no key, so their place does not matter.
	for at, client := range reports {
		// A full store has certainly not executed these requests.
		reports[at].KeyValue = slices.DeleteFunc(client.KeyValue, func(operation porcupine.Operation) bool {
			return strings.Contains(operation.Output.(model.MaybeEtcdResponse).Error, "database space exceeded")
		})
		for _, operation := range reports[at].KeyValue {
			if request := operation.Input.(model.EtcdRequest); request.Type == model.LeaseGrant {
				known = append([]model.EtcdRequest{request}, known...)
			}
		}
	}
	result := validate.ValidateAndReturnVisualize(log, validate.Config{ExpectRevisionUnique: requests.ExpectUniqueRevision()}, reports, known, 3*time.Minute)
	if err := result.Error(); err != nil {
		// A check that has run out of time has not found a fault.
		if !slices.Contains([]validate.ResultStatus{result.Linearization.Status, result.Watch.Status, result.Serializable.Status}, validate.Failure) {
			fail("cannot check the history:", err)
		}
		fail("the history is wrong:", err)
	}
	fmt.Println("linearization, watches and old revisions are correct:", len(known), "requests were committed")
}

// The requests that have changed a key, in their order, from a watch of the whole history. With them, the checker also judges all other
// watches and reads of old revisions, and knows what became of requests without a response.
func committed(history clientv3.WatchChan, last int64) ([]model.EtcdRequest, error) {
	requests := []model.EtcdRequest{}
	revision := int64(1)
	for response := range history {
		if err := response.Err(); err != nil {
			return nil, err
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision > revision {
				revision = event.Kv.ModRevision
				requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{}})
			}
			operation := model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: string(event.Kv.Key)}}
			if event.Type == clientv3.EventTypePut {
				value := model.ToValueOrHash(string(event.Kv.Value))
				put := model.PutOptions{Key: string(event.Kv.Key), Value: value, LeaseID: event.Kv.Lease}
				operation = model.EtcdOperation{Type: model.PutOperation, Put: put}
			}
			request := requests[len(requests)-1].Txn
			request.OperationsOnSuccess = append(request.OperationsOnSuccess, operation)
		}
		if revision >= last {
			break
		}
	}
	return requests, nil
}

func fail(reason ...any) {
	fmt.Fprintln(os.Stderr, reason...)
	os.Exit(1)
}
