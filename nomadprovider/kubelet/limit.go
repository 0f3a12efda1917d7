package kubelet

import (
	"net"
	"net/http"
	"sync"

	"golang.org/x/time/rate"
	"k8s.io/utils/lru"
)

// Each request with an invalid token costs the API server a TokenReview. One IP address may send failuresBurst such
// requests at once. After that, it may send failuresPerSecond each second.
const (
	failuresPerSecond = 5
	failuresBurst     = 50
	// maxAddresses is the maximum number of tracked IP addresses. The cache drops the least recently used address.
	maxAddresses = 4096
)

// failures limits the requests that fail authentication, by client address.
type failures struct {
	mu       sync.Mutex
	limiters *lru.Cache // by address
}

func newFailures() *failures { return &failures{limiters: lru.New(maxAddresses)} }

// limiter returns the limiter for the address of a request.
func (f *failures) limiter(r *http.Request) *rate.Limiter {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		host = r.RemoteAddr
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if l, ok := f.limiters.Get(host); ok {
		return l.(*rate.Limiter)
	}
	l := rate.NewLimiter(failuresPerSecond, failuresBurst)
	f.limiters.Add(host, l)
	return l
}
