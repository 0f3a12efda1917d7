package election

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// An unreachable API server ends a term as leader, but not the process. An error that a
// retry cannot fix ends the process.
func TestFailedTerms(t *testing.T) {
	reset := fmt.Errorf("register node: %w", &url.Error{Op: "Patch", URL: "https://192.0.2.1", Err: syscall.ECONNRESET})
	taken := errors.New("listen on 192.0.2.1:10250: address already in use")
	for _, disabled := range []bool{false, true} {
		t.Run(fmt.Sprint("disabled ", disabled), func(t *testing.T) {
			e := &Election{
				Kube: fake.NewClientset(), Log: hclog.NewNullLogger(),
				Config: config.LeaderElection{
					Disabled: disabled, Namespace: "kube-system", Name: "lease",
					LeaseDuration: metav1.Duration{Duration: 4 * time.Second},
				},
			}
			terms := []error{reset, apierrors.NewServiceUnavailable("starts"), taken}
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			err := e.Run(ctx, func(context.Context) error {
				if len(terms) == 0 {
					return errors.New("another term")
				}
				err := terms[0]
				terms = terms[1:]
				return err
			})
			if !errors.Is(err, taken) || len(terms) != 0 {
				t.Errorf("returned %v with %d terms left", err, len(terms))
			}
		})
	}
}

func TestPassing(t *testing.T) {
	nodes := schema.GroupResource{Resource: "nodes"}
	for _, err := range []error{
		apierrors.NewForbidden(nodes, "nomad", errors.New("no")),
		apierrors.NewUnauthorized("who"),
		errors.New("node \"nomad\" belongs to another kubelet"),
	} {
		if transient(err) {
			t.Errorf("%v is retried", err)
		}
	}
	for _, err := range []error{
		apierrors.NewTooManyRequests("slower", 1),
		apierrors.NewInternalError(errors.New("etcd")),
		apierrors.NewServerTimeout(nodes, "patch", 1),
	} {
		if !transient(err) {
			t.Errorf("%v ends the process", err)
		}
	}
}
