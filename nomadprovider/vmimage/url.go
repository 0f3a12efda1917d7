package vmimage

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// The values of imagePullPolicy, except IfNotPresent, which is the default.
const (
	PullAlways = "Always"
	PullNever  = "Never"
)

// URL is an image on a web server.
type URL struct {
	Address string
	// Checksum is the expected checksum, in the form ALGORITHM:HEX. The algorithm is md5, sha1, sha256 or sha512. If
	// Checksum is empty, the download is not verified.
	Checksum string
	// Policy is the container's imagePullPolicy. With Always, each fetch asks the server whether the image has changed,
	// unless there is a checksum. With Never, only the cache is used.
	Policy string
	// Current is true for the image of a new disk. If it has no checksum, and the server was last asked more than
	// [maxUnchecked] ago, IfNotPresent asks again. If that fails, it uses the cache.
	Current bool
	// PrivateHosts are the hosts that are allowed to have a private IP address. All other hosts need a public one.
	PrivateHosts []string
}

// Fetch returns the image of a URL from the cache or from its server. The file has a shared lock that prevents the
// eviction of the image until the file is closed.
func (c *Cache) Fetch(ctx context.Context, u URL) (*os.File, error) {
	if _, err := parseChecksum(u.Checksum); err != nil {
		return nil, err
	}
	// The cache key includes the URL. With only the checksum as the key, a user who knows the checksum could get a
	// cached image without having access to its URL.
	return c.get(ctx, "url\x00"+u.Address+"\x00"+u.Checksum, func(j *job, old *record) (*record, error) {
		switch {
		case old == nil && u.Policy == PullNever:
			return nil, errors.New("imagePullPolicy is Never, but the image is not in the client's cache")
		case old == nil, u.Policy == PullAlways && u.Checksum == "":
			return j.download(ctx, u, old)
		case u.Current && u.Policy != PullNever && u.Checksum == "" && c.now().Sub(old.Checked).Abs() > maxUnchecked:
			return j.update(ctx, u, old)
		}
		return old, nil
	})
}

// update is like download, but keeps the old image if that fails.
func (j *job) update(ctx context.Context, u URL, old *record) (*record, error) {
	current, err := j.download(ctx, u, old)
	if err == nil || ctx.Err() != nil {
		return current, err
	}
	j.steps.begin(reasonFetching,
		"Using the cached copy, which may be outdated, because updating the image failed: "+err.Error())
	tried := *old
	tried.Checked = j.now().Add(updatePause - maxUnchecked)
	return &tried, nil
}

const (
	// maxUnchecked is how long a server's answer counts for [URL.Current].
	maxUnchecked = 24 * time.Hour
	// updatePause follows a failed update. Each try at a silent server holds up all new VMs with its image.
	updatePause = time.Hour
	// responseTimeout applies separately to the dial, the TLS handshake and the wait for response headers.
	responseTimeout = 30 * time.Second
	// idleTimeout is how long a download waits for more data before it fails.
	idleTimeout = time.Minute
)

func (j *job) download(ctx context.Context, u URL, old *record) (*record, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.Address, nil)
	if err != nil {
		return nil, err
	}
	if old != nil {
		setIf(req.Header, "If-None-Match", old.ETag)
		setIf(req.Header, "If-Modified-Since", old.Modified)
	}
	resp, err := client(u.PrivateHosts).Do(req)
	if err != nil {
		return nil, withoutURL(err)
	}
	defer resp.Body.Close()
	if old != nil && resp.StatusCode == http.StatusNotModified {
		confirmed := *old
		confirmed.Checked = j.now()
		return &confirmed, nil
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the server returned %s: correct the URL, or put the image there", resp.Status)
	}
	want, err := parseChecksum(u.Checksum)
	if err != nil {
		return nil, err
	}
	idle := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("the server has sent no data for %s", idleTimeout)) })
	defer idle.Stop()
	body := readerFunc(func(p []byte) (int, error) {
		n, err := resp.Body.Read(p)
		if idle.Reset(idleTimeout); err != nil {
			idle.Stop() // unpacking can take longer
		}
		return n, err
	})
	name, err := j.store(ctx, body, resp.ContentLength, want)
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return nil, err
	}
	return &record{
		Image: name, ETag: resp.Header.Get("ETag"), Modified: resp.Header.Get("Last-Modified"), Checked: j.now(),
	}, nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// setIf sets a header unless the value is empty.
func setIf(h http.Header, key, value string) {
	if value != "" {
		h.Set(key, value)
	}
}

// withoutURL removes the URL from an HTTP client's error. The pod's "Failed to pull image" event already shows the URL.
func withoutURL(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}

// client returns an HTTP client that refuses private IP addresses, so that the author of a pod cannot reach internal
// services. The given hosts are allowed to have private addresses.
func client(private []string) *http.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		d := &net.Dialer{Timeout: responseTimeout}
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(private, host) {
			d.Control = func(_, to string, _ syscall.RawConn) error { return public(host, to) }
		}
		return d.DialContext(ctx, network, address)
	}
	return &http.Client{Transport: &http.Transport{
		DialContext: dial, ForceAttemptHTTP2: true,
		TLSClientConfig: &tls.Config{RootCAs: roots()}, TLSHandshakeTimeout: responseTimeout,
		ResponseHeaderTimeout: responseTimeout, MaxResponseHeaderBytes: limits.ResponseBytes,
		// Do not decompress the response, because the checksum applies to the file as it is on the server.
		DisableCompression: true,
	}}
}

// roots returns the CA certificates that the Nomad client's machine trusts. Go loads the system's certificates only
// once per process. So this function also reads /etc/ssl/certs on each call, to find certificates added later.
func roots() *x509.CertPool {
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	files, _ := filepath.Glob("/etc/ssl/certs/*") // the pattern is valid
	for _, file := range files {
		if data, err := os.ReadFile(file); err == nil {
			pool.AppendCertsFromPEM(data)
		}
	}
	return pool
}

// shared is the range for carrier-grade NAT (RFC 6598), which clouds use for internal services.
var shared = netip.MustParsePrefix("100.64.0.0/10")

// public returns an error if an address is not public.
func public(host, address string) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	a := at.Addr().Unmap()
	if a.IsGlobalUnicast() && !a.IsPrivate() && !shared.Contains(a) {
		return nil
	}
	return fmt.Errorf("%s has the address %s, which is not public: "+
		"add the host to virtualNodes[].hostAccess.imageHosts", host, a)
}
