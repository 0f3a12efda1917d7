package kubelet

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

// These many requests for podRoutes can be open on a port, in all and for the pods of one namespace.
const maxStreams, maxStreamsEach = 4000, 1000

// streams counts the open requests for podRoutes.
type streams struct{ open, stalled *share.Semaphore }

func newStreams() streams {
	return streams{share.NewSemaphore(maxStreams, maxStreamsEach), share.NewSemaphore(maxStalled, maxStalledEach)}
}

// wrap refuses a stream above the limits. It does not wait, because the others may never end.
func (s streams) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if parts := strings.Split(strings.TrimPrefix(r.URL.Path, "/"), "/"); len(parts) > 2 &&
			slices.Contains(podRoutes, parts[0]) {
			release, ok := s.open.TryAcquire(parts[1], 1)
			if !ok {
				fail(w, http.StatusTooManyRequests, fmt.Errorf("the limit for open logs, exec, attach and port-forward is "+
					"%d for a namespace, and %d for all: close some", maxStreamsEach, maxStreams))
				return
			}
			defer release()
			w = guardResponse(w, s.stalled, parts[1])
		}
		next.ServeHTTP(w, r)
	})
}
