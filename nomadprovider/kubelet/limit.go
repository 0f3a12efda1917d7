package kubelet

import (
	"net"
	"net/http"
	"sync"

	"golang.org/x/time/rate"
	"k8s.io/utils/lru"
)

// We limit the invalid bearer tokens per IP address, because each token costs the API server a TokenReview.
const (
	// failuresPerSecond is the rate of invalid tokens that one IP address may send.
	failuresPerSecond = 5
	// failuresBurst is how many invalid tokens one IP address may send at once.
	failuresBurst = 50
	// maxAddresses is the maximum number of tracked IP addresses. The cache drops the least recently used address.
	maxAddresses = 4096
)

// A failureLimiter limits the rate of failed authentications for each IP address.
type failureLimiter struct {
	mu       sync.Mutex
	limiters *lru.Cache // by address
}

func newFailureLimiter() *failureLimiter { return &failureLimiter{limiters: lru.New(maxAddresses)} }

// limiter returns the limiter for the address of a request.
func (f *failureLimiter) limiter(r *http.Request) *rate.Limiter {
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
