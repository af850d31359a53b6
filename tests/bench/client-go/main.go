// The peer of ours.py: one client-go informer with the namespace index and one handler.
// Like worker.py, it takes its task as one JSON argument and prints its figures as one line of JSON.
//
//	go mod init peer && go get k8s.io/client-go@v0.36.4 && go mod tidy && go build
package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

type task struct {
	Kubeconfig, Go string
	Mode           string // dynamic, protobuf or json
	Resource       string // for the dynamic mode: workloads or secrets
	Strip          bool   // drop managedFields
	Objects        int
	Bursts         [][2]int // events a second, and how many
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func cpuMicroseconds() float64 {
	var used syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return float64(used.Utime.Nano()+used.Stime.Nano()) / 1e3
}

func memory(name string) float64 {
	_, rest, _ := strings.Cut(string(must(os.ReadFile("/proc/self/status"))), name+":")
	return must(strconv.ParseFloat(strings.Fields(rest)[0], 64)) * 1024
}

func newInformer(t task) cache.SharedIndexInformer {
	config := must(clientcmd.BuildConfigFromFlags("", t.Kubeconfig))
	config.QPS = -1
	indexers := cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}
	if t.Mode == "dynamic" {
		resource := schema.GroupVersionResource{Version: "v1", Resource: t.Resource}
		if t.Resource == "workloads" {
			resource.Group = "bench.example.com"
		}
		return dynamicinformer.NewFilteredDynamicInformer(must(dynamic.NewForConfig(config)), resource, "", 0, indexers, nil).Informer()
	}
	if t.Mode == "protobuf" {
		config.ContentType = "application/vnd.kubernetes.protobuf"
	}
	pods := cache.NewListWatchFromClient(must(typed.NewForConfig(config)).RESTClient(), "pods", "", fields.Everything())
	return cache.NewSharedIndexInformer(pods, &corev1.Pod{}, 0, indexers)
}

func main() {
	var t task
	must(0, json.Unmarshal([]byte(os.Args[1]), &t))
	informer := newInformer(t)
	if t.Strip {
		must(0, informer.SetTransform(func(obj any) (any, error) {
			obj.(metav1.Object).SetManagedFields(nil)
			return obj, nil
		}))
	}
	var expected sync.WaitGroup
	var handled map[string]float64
	must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc: func(any) { expected.Done() },
		UpdateFunc: func(_, obj any) {
			handled[obj.(metav1.Object).GetResourceVersion()] = float64(time.Now().UnixMicro()) / 1e6
			expected.Done()
		},
	}))

	expected.Add(t.Objects)
	objects, resident, cpu := float64(t.Objects), memory("VmRSS"), cpuMicroseconds()
	go informer.Run(make(chan struct{}))
	expected.Wait()
	cpu = cpuMicroseconds() - cpu
	debug.FreeOSMemory() // garbage does not count as memory that stays
	result := map[string]any{"objects": map[string]any{
		"cpu_us":   cpu / objects,
		"resident": (memory("VmRSS") - resident) / objects,
		"peak":     (memory("VmHWM") - resident) / objects,
	}}

	for _, burst := range t.Bursts {
		rate, count := burst[0], burst[1]
		time.Sleep(200 * time.Millisecond) // until the watch is open
		handled = make(map[string]float64, count)
		expected.Add(count)
		cpu = cpuMicroseconds()
		must(http.Get(fmt.Sprintf("%s?rate=%d&count=%d", t.Go, rate, count))).Body.Close()
		expected.Wait()
		result[strconv.Itoa(rate)] = map[string]any{"cpu_us": (cpuMicroseconds() - cpu) / float64(count), "handled": handled}
	}
	must(0, json.NewEncoder(os.Stdout).Encode(result))
}
