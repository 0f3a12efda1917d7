package consulwatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

type result struct {
	value string
	err   error
}

// The watch of a key continues when its server is killed, and when the server loses all data.
// handle gets each change, and an error for each failure.
func TestRun(t *testing.T) {
	netlab.RequireRoot(t)
	srv := consultest.Start(t, netlab.New(t, "consul"), false)
	put := func(value string) {
		t.Helper()
		if _, err := srv.Client.KV().Put(&api.KVPair{Key: "k", Value: []byte(value)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	results := make(chan result, 100)
	go RunComplete(t.Context(), func(q *api.QueryOptions) (*api.KVPair, *api.QueryMeta, error) {
		return srv.Client.KV().Get("k", q)
	}, func(p *api.KVPair, err error) {
		r := result{err: err}
		if p != nil {
			r.value = string(p.Value)
		}
		results <- r
	})
	until := func(what string, ok func(result) bool) {
		t.Helper()
		for limit := time.After(30 * time.Second); ; {
			select {
			case r := <-results:
				if ok(r) {
					return
				}
			case <-limit:
				t.Fatal("no result: ", what)
			}
		}
	}
	is := func(value string) func(result) bool {
		return func(r result) bool { return r.err == nil && r.value == value }
	}
	until("no key yet", is(""))
	put("one")
	until("one", is("one"))
	srv.Stop()
	until("an error", func(r result) bool { return r.err != nil })
	srv.Up()
	until("one again", is("one"))
	put("two")
	until("two", is("two"))
	srv.Wipe()
	until("no key", is(""))
	put("three")
	until("three", is("three"))
}

// The index decides what a query asks for, and whether an answer counts as changed.
func TestIndexes(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	answers := []struct {
		index uint64
		err   error
	}{{7, nil}, {7, nil}, {9, nil}, {5, nil}, {5, nil}, {0, errors.New("EOF")}, {5, nil}, {0, ErrRestart}, {5, nil}}
	var asked []uint64
	var handled []string
	Run(ctx, func(q *api.QueryOptions) (int, *api.QueryMeta, error) {
		n := len(asked)
		if n == len(answers) {
			cancel()
			return 0, nil, ctx.Err()
		}
		asked = append(asked, q.WaitIndex)
		return n, &api.QueryMeta{LastIndex: answers[n].index}, answers[n].err
	}, func(n int, changed bool, err error) {
		handled = append(handled, fmt.Sprint(n, changed, err))
	})
	if want := []uint64{0, 7, 7, 9, 0, 5, 0, 5, 0}; !slices.Equal(asked, want) {
		t.Errorf("asked with the indexes %v, want %v", asked, want)
	}
	want := []string{"0 true <nil>", "1 false <nil>", "2 true <nil>", "4 true <nil>", "5 false EOF", "6 true <nil>",
		"8 true <nil>"}
	if !slices.Equal(handled, want) {
		t.Errorf("handled %q, want %q", handled, want)
	}
}

// Consul answers blocking queries for the health of a service from a stream. These answers do not
// show whether they are complete.
func TestServices(t *testing.T) {
	netlab.RequireRoot(t)
	srv := consultest.Start(t, netlab.New(t, "consul"), false)
	counts := make(chan int, 100)
	failures := make(chan error, 100)
	go RunComplete(t.Context(), func(q *api.QueryOptions) ([]*api.ServiceEntry, *api.QueryMeta, error) {
		return srv.Client.Health().Service("db", "", false, q)
	}, func(list []*api.ServiceEntry, err error) {
		if err != nil {
			failures <- err
			return
		}
		counts <- len(list)
	})
	for n := range 4 {
		for limit, found := time.After(30*time.Second), false; !found; {
			select {
			case got := <-counts:
				found = got == n
			case err := <-failures:
				t.Fatalf("with %d instances: %v", n, err)
			case <-limit:
				t.Fatalf("no answer with %d instances", n)
			}
		}
		reg := &api.CatalogRegistration{Node: "plain", Address: "192.0.2.1",
			Service: &api.AgentService{ID: string(rune('a' + n)), Service: "db"}}
		if _, err := srv.Client.Catalog().Register(reg, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// An answer that the token may not read completely is an error. (Without a token, Consul does not
// report that it filtered the answer. Registry.CheckIntact covers that case.)
func TestPartialAnswers(t *testing.T) {
	netlab.RequireRoot(t)
	srv := consultest.Start(t, netlab.New(t, "consul"), true)
	policy, _, err := srv.Client.ACL().PolicyCreate(&api.ACLPolicy{Name: "other",
		Rules: `service "other" { policy = "read" }`}, nil)
	if err != nil {
		t.Fatal(err)
	}
	token, _, err := srv.Client.ACL().TokenCreate(&api.ACLToken{Policies: []*api.ACLLink{{ID: policy.ID}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	limited, err := api.NewClient(&api.Config{Address: srv.Address, Token: token.SecretID})
	if err != nil {
		t.Fatal(err)
	}
	results := make(chan error, 100)
	go RunComplete(t.Context(), limited.Catalog().Services, func(_ map[string][]string, err error) {
		select {
		case results <- err:
		default:
		}
	})
	select {
	case err := <-results:
		if !errors.Is(err, ErrPartial) {
			t.Errorf("a filtered answer comes with %v", err)
		}
	case <-time.After(30 * time.Second):
		t.Error("neither an answer nor an error")
	}
}
