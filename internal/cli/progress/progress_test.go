package progress

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPausesAreExplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		ctx, w := Start(t.Context(), &out)
		time.Sleep(9 * time.Second)
		fmt.Fprintln(w, "first")
		Waiting(ctx, "pod a\nis Pending")
		time.Sleep(25 * time.Second)
		fmt.Fprintln(w, "second")
		time.Sleep(15 * time.Second)
		w.Stop()
		time.Sleep(time.Minute)
		const want = `first
      still waiting after 10s: pod a\nis Pending
      still waiting after 20s: pod a\nis Pending
second
      still waiting after 10s
`
		if out.String() != want {
			t.Errorf("got\n%s", &out)
		}
	})
}
