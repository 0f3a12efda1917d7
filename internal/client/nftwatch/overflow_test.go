package nftwatch

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// The kernel reports an overflow once, and then drops events silently until the socket is empty.
func TestWriteAfterOverflow(t *testing.T) {
	netlab.RequireRoot(t, "nft")
	flood := "add table ip other\n"
	for i := range 500 {
		flood += fmt.Sprintf("add chain ip other c%d\nadd rule ip other c%[1]d counter\n", i)
	}
	file := filepath.Join(t.TempDir(), "flood")
	if err := os.WriteFile(file, []byte(flood), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tables := range map[string][]string{"all tables": nil, "one table": {"ours"}} {
		t.Run(name, func(t *testing.T) {
			host := netlab.New(t, "host")
			events, resume := make(chan string, 10000), make(chan struct{})
			defer close(resume)
			slow := func(what string) { events <- what; <-resume } // as if the reader got no CPU
			next := func(cause string) (what string) {
				t.Helper()
				select {
				case what = <-events:
				case <-time.After(time.Minute):
					t.Fatalf("no report after %s", cause)
				}
				return what
			}
			host.Must(func() error { return Tables(t.Context(), hclog.NewNullLogger(), slow, tables...) })
			host.Run("nft add table ip ours")
			next("the creation of the table")
			for range 20 {
				host.Run("nft -f " + file)
			}
			resume <- struct{}{}
			if what := next("the overflow"); !strings.Contains(what, "lost") {
				t.Fatalf("got %q, want an overflow", what)
			}
			host.Run("nft delete table ip ours")
			resume <- struct{}{}
			next("the deletion of the table")
		})
	}
}
