// Package service calls the pods behind a Service, for tests in clusters without kube-proxy.
package service

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	listers "k8s.io/client-go/listers/discovery/v1"
)

// Service is a Service for port 80. Like kube-proxy, it knows its pods only from a watch of EndpointSlices.
type Service struct {
	name   string
	slices listers.EndpointSliceLister
}

// Create creates a Service for the pods with a value of the label app. It follows the endpoints until ctx ends.
func Create(ctx context.Context, kube kubernetes.Interface, namespace, app string) (*Service, error) {
	_, err := kube.CoreV1().Services(namespace).Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: app},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": app}, Ports: []corev1.ServicePort{{Port: 80}}},
	}, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	factory := informers.NewSharedInformerFactoryWithOptions(kube, 0, informers.WithNamespace(namespace))
	s := &Service{app, factory.Discovery().V1().EndpointSlices().Lister()}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return s, nil
}

// Endpoints returns the addresses of the ready pods.
func (s *Service) Endpoints() (addresses []string) {
	slices, _ := s.slices.List(labels.SelectorFromSet(labels.Set{discoveryv1.LabelServiceName: s.name})) // from memory
	for _, slice := range slices {
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready != nil && *e.Conditions.Ready {
				addresses = append(addresses, e.Addresses[0])
			}
		}
	}
	return addresses
}

var client = &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// Get sends one request to a random ready pod, and returns the body of the response. It does not retry.
func (s *Service) Get(path string) (string, error) {
	addresses := s.Endpoints()
	if len(addresses) == 0 {
		return "", errors.New("the Service has no ready endpoint")
	}
	return Get(addresses[rand.IntN(len(addresses))], path)
}

// Get sends one request to a pod, and returns the body of the response.
func Get(address, path string) (string, error) {
	resp, err := client.Get("http://" + address + path)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s%s: %s", address, path, resp.Status)
	}
	return string(body), err
}
