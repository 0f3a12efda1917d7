// Package volumeaccess lets `nomad-kubelet volume` reach the leader through the API server, and tells who the user is.
//
// The API server's proxy drops the caller's identity, and does not verify its backend. So:
//
//  1. The command creates a key, and a CertificateSigningRequest for it. The API server writes the user into it.
//  2. The leader adds a condition with its own key and a path. Only those who may sign for the signer can do that.
//  3. The command opens a WebSocket at that path, which leads to the port of the webhook. Inside, both sides speak TLS,
//     and accept only the other's key.
//  4. The leader deletes the request. No certificate is ever issued.
package volumeaccess

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"net"
	"net/http"
	"path"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/go-hclog"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	informers "k8s.io/client-go/informers/certificates/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/portforward"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

const (
	// Prefix begins the paths that a [Door] serves.
	Prefix = "/volume/"
	// validity is how long an invitation waits for its connection.
	validity = time.Minute
	// handshakeTimeout bounds what a caller without the key can hold.
	handshakeTimeout = 15 * time.Second
)

// Options configure [Door.Run].
type Options struct {
	Kube kubernetes.Interface
	Site site.Name
	// Proxy returns the path at which the API server forwards to the server of the Door.
	Proxy func(context.Context) (string, error)
	// Serve serves a user, and closes the connection.
	Serve func(net.Conn, User)
	Log   hclog.Logger
}

// Door accepts the connections that this process has invited. The zero value is ready.
type Door struct {
	// open maps an ID to its *invitation.
	open sync.Map
}

type invitation struct {
	own   dialback.Identity
	guest dialback.Key
	serve func(net.Conn)
}

// Run answers requests until ctx ends. Only the leader runs it.
func (d *Door) Run(ctx context.Context, o Options) {
	informer := informers.NewFilteredCertificateSigningRequestInformer(o.Kube, 0, nil,
		func(l *metav1.ListOptions) { l.FieldSelector = "spec.signerName=" + o.Site.Object(volumeapi.Signer) })
	_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: func(x any) { // it has not stopped yet
		request := x.(*certificatesv1.CertificateSigningRequest).DeepCopy()
		if err := d.invite(ctx, o, request); err != nil && !apierrors.IsConflict(err) {
			o.Log.Warn("answering the command volume failed", "user", request.Spec.Username, "error", err)
		}
	}})
	informer.RunWithContext(ctx)
}

func (d *Door) invite(ctx context.Context, o Options, request *certificatesv1.CertificateSigningRequest) error {
	requests, id := o.Kube.CertificatesV1().CertificateSigningRequests(), rand.Text()
	valid, end := context.WithTimeout(ctx, validity)
	in := &invitation{serve: func(conn net.Conn) { end(); o.Serve(conn, User{o.Kube, request.Spec}) }}
	remove := func() {
		d.open.Delete(id)
		// If this fails, the next leader or Kubernetes deletes the request.
		_ = requests.Delete(ctx, request.Name, *metav1.NewPreconditionDeleteOptions(string(request.UID)))
	}
	defer func() { context.AfterFunc(valid, remove) }()
	if len(request.Status.Conditions) > 0 { // from an earlier leader, or denied
		return nil
	}
	var noIdentity, noKey error
	in.own, noIdentity = dialback.NewIdentity()
	in.guest, noKey = dialback.RequestedKey(request.Spec.Request)
	proxy, err := o.Proxy(valid)
	answer := volumeapi.Invitation{Path: proxy + Prefix + id, Key: in.own.Public}
	if err = cmp.Or(noIdentity, noKey, err); err != nil {
		answer = volumeapi.Invitation{Error: err.Error()}
	} else {
		d.open.Store(id, in)
	}
	message, _ := json.Marshal(answer) // the type always marshals
	request.Status.Conditions = []certificatesv1.CertificateSigningRequestCondition{
		{Type: volumeapi.Invited, Status: corev1.ConditionTrue, Message: string(message)},
	}
	_, err = requests.UpdateStatus(ctx, request, metav1.UpdateOptions{})
	return err
}

// ServeHTTP accepts a connection. Any pod can call it, so it asks the API server nothing before the proof of the key.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id := path.Base(r.URL.Path)
	found, ok := d.open.Load(id)
	if !ok {
		http.Error(w, "this replica has no such invitation", http.StatusMisdirectedRequest)
		return
	}
	upgrader := websocket.Upgrader{
		Subprotocols: []string{volumeapi.Subprotocol}, ReadBufferSize: 32 << 10, WriteBufferSize: 32 << 10,
	}
	socket, err := upgrader.Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has answered
	}
	defer socket.Close()
	ctx, cancel := context.WithTimeout(r.Context(), handshakeTimeout)
	defer cancel()
	in := found.(*invitation)
	conn := in.own.Server(portforward.NewTunnelingConnection("volume", socket), in.guest)
	if conn.HandshakeContext(ctx) == nil && d.open.CompareAndDelete(id, in) {
		in.serve(conn)
	}
}
