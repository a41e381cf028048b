package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Answers each task of `mycelium.work` with the task itself, until the standard input ends or a request fails. Each miner is given as
// HOTKEY=URL. With a CA file, the store is an empty etcd, in which each miner first gets a user with the rights that it has in Mycelium.
func answerTasks(caFile string, miners []string) {
	connect := func(_, url string) *clientv3.Client {
		return must(clientv3.New(clientv3.Config{Endpoints: []string{url}}))
	}
	if caFile != "" {
		secure := &tls.Config{RootCAs: x509.NewCertPool()}
		secure.RootCAs.AppendCertsFromPEM(must(os.ReadFile(caFile)))
		connect = func(user, url string) *clientv3.Client {
			return must(clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: secure, Username: user, Password: user}))
		}
		_, url, _ := strings.Cut(miners[0], "=")
		addUsers(connect("", url), miners)
	}
	ctx := context.Background()
	for _, miner := range miners {
		hotkey, url, _ := strings.Cut(miner, "=")
		client := connect(hotkey, url)
		inbox := client.Watch(ctx, "inbox/"+hotkey+"/work", clientv3.WithCreatedNotify())
		created := <-inbox
		check(created.Err())
		go func() {
			for response := range inbox {
				check(response.Err())
				for _, task := range response.Events {
					must(client.Put(ctx, "miners/"+hotkey+"/work", string(task.Kv.Value)))
				}
			}
			fail("the watch of", hotkey, "has ended")
		}()
	}
	fmt.Println("ready")
	must(io.Copy(io.Discard, os.Stdin))
}

// Each user's password is its name.
func addUsers(etcd *clientv3.Client, miners []string) {
	ctx := context.Background()
	add := func(name string) {
		must(etcd.RoleAdd(ctx, name))
		must(etcd.UserAdd(ctx, name, name))
		must(etcd.UserGrantRole(ctx, name, name))
	}
	grant := func(name, prefix string, permission clientv3.PermissionType) {
		must(etcd.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), permission))
	}
	add("root")
	for _, miner := range miners {
		hotkey, _, _ := strings.Cut(miner, "=")
		add(hotkey)
		grant(hotkey, "inbox/"+hotkey+"/", clientv3.PermissionType(clientv3.PermRead))
		grant(hotkey, "miners/"+hotkey+"/", clientv3.PermissionType(clientv3.PermReadWrite))
	}
	must(etcd.AuthEnable(ctx))
}
