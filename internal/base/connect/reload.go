package connect

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"

	"k8s.io/klog/v2"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// reloader sends HTTP requests with the current token and certificates. Before each request, it checks whether their
// files have changed.
type reloader struct {
	files []string
	// header is the name of the HTTP header for the token.
	header string
	// load reads the files.
	load func() (transport *http.Transport, token string, err error)

	mu        sync.Mutex
	loaded    string // the result of fileVersions at the last load
	transport *http.Transport
	token     string
}

// fileVersions returns a string that changes when one of the files changes.
func fileVersions(files []string) (versions string) {
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			versions += fmt.Sprintln(file, info.ModTime().UnixNano(), info.Size())
		}
	}
	return versions
}

// current returns the transport and the token, and reloads them if the files have changed. If the reload fails, it
// returns the previous values. A reload can fail briefly when a certificate is replaced before its key.
func (r *reloader) current() (*http.Transport, string, error) {
	versions := fileVersions(r.files)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.transport != nil && versions == r.loaded {
		return r.transport, r.token, nil
	}
	transport, token, err := r.load()
	switch {
	case err == nil:
		if r.transport != nil {
			r.transport.CloseIdleConnections()
		}
		r.transport, r.token = transport, token
	case r.transport == nil:
		return nil, "", err
	default:
		klog.ErrorS(err, "reloading credentials failed, keeping the old ones")
	}
	r.loaded = versions
	return r.transport, r.token, nil
}

// RoundTrip implements [http.RoundTripper].
func (r *reloader) RoundTrip(req *http.Request) (*http.Response, error) {
	transport, token, err := r.current()
	if err != nil {
		return nil, err
	}
	if token != "" {
		req = req.Clone(req.Context())
		req.Header.Set(r.header, token)
	}
	return transport.RoundTrip(req)
}

// readToken returns the token in the file at path, or "" if path is empty. `key` is the setting's name, for error
// messages.
func readToken(key, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	token, err := textfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", key, err)
	}
	return strings.TrimSpace(string(token)), nil
}
