package kubelet

import (
	"net"
	"net/http"
	"sync"

	"golang.org/x/time/rate"
	"k8s.io/utils/lru"
)

// These constants limit the requests with an invalid token, because each one costs the API server a TokenReview. The
// limit applies to each IP address. failuresPerSecond is its rate, and failuresBurst is its burst size.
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
