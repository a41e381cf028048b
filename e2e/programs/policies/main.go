// Command policies enforces NetworkPolicies with kube-router's controller, from the fork that k3s embeds.
package main

import (
	"flag"
	"fmt"
	"log"
	"sync"

	"github.com/cloudnativelabs/kube-router/v2/pkg/controllers/netpol"
	"github.com/cloudnativelabs/kube-router/v2/pkg/healthcheck"
	"github.com/cloudnativelabs/kube-router/v2/pkg/options"
	"github.com/cloudnativelabs/kube-router/v2/pkg/svcip"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// watches contains the informers that the controller reads.
type watches struct {
	pods, namespaces, policies cache.SharedIndexInformer
}

func (w watches) Pods() cache.SharedIndexInformer            { return w.pods }
func (w watches) Namespaces() cache.SharedIndexInformer      { return w.namespaces }
func (w watches) NetworkPolicies() cache.SharedIndexInformer { return w.policies }

func main() {
	kubeconfig := flag.String("kubeconfig", "", "path of the kubeconfig")
	node := flag.String("node", "", "name of any Kubernetes node")
	address := flag.String("node-ip", "", "address of that Kubernetes node")
	services := flag.String("services", "", "range of Service addresses")
	flag.Parse()
	if err := run(*kubeconfig, *node, *address, *services); err != nil {
		log.Fatal(err)
	}
}

func run(kubeconfig, node, address, services string) error {
	access, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return fmt.Errorf("cannot read %s: %w", kubeconfig, err)
	}
	client, err := kubernetes.NewForConfig(access)
	if err != nil {
		return err
	}
	watched, err := watchAsOneNode(client, address)
	if err != nil {
		return err
	}

	config := options.NewKubeRouterConfig()
	config.EnableIPv4 = true
	config.HostnameOverride = node
	ranges, err := svcip.NewValidator(svcip.Config{ClusterIPCIDRs: []string{services}, EnableIPv4: true})
	if err != nil {
		return err
	}
	tables, sets, err := netpol.NewIPTablesHandlers(config)
	if err != nil {
		return err
	}
	controller, err := netpol.NewNetworkPolicyController(client, config, watched, &sync.Mutex{}, nil, tables, sets, ranges, nil)
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	running.Add(1)
	heartbeats := make(chan *healthcheck.ControllerHeartbeat)
	go controller.Run(heartbeats, nil, &running)
	// The controller blocks until each heartbeat has been received.
	for range heartbeats {
	}
	return nil
}

// watchAsOneNode starts the informers, and waits for their first lists. Every pod appears to be on the Kubernetes node
// with this address, because the controller only protects local pods, and all nodes share one packet filter.
func watchAsOneNode(client kubernetes.Interface, address string) (watches, error) {
	informer := func(api cache.Getter, resource string, kind runtime.Object) cache.SharedIndexInformer {
		source := cache.NewListWatchFromClient(api, resource, "", fields.Everything())
		return cache.NewSharedIndexInformer(source, kind, 0, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	}
	watched := watches{
		pods:       informer(client.CoreV1().RESTClient(), "pods", &core.Pod{}),
		namespaces: informer(client.CoreV1().RESTClient(), "namespaces", &core.Namespace{}),
		policies:   informer(client.NetworkingV1().RESTClient(), "networkpolicies", &networking.NetworkPolicy{}),
	}
	err := watched.pods.SetTransform(func(object any) (any, error) {
		if pod, isPod := object.(*core.Pod); isPod {
			pod.Status.HostIP = address
		}
		return object, nil
	})
	if err != nil {
		return watched, err
	}
	for _, one := range []cache.SharedIndexInformer{watched.pods, watched.namespaces, watched.policies} {
		go one.Run(nil)
		cache.WaitForCacheSync(nil, one.HasSynced)
	}
	return watched, nil
}
