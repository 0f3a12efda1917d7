package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	certificates "k8s.io/client-go/kubernetes/typed/certificates/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/websocket"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// dialTimeout is longer than the election of a new leader.
const dialTimeout = 45 * time.Second

// invitationTimeout is how long the command tries one invitation. It ends with its leader, as during a rollout.
const invitationTimeout = 10 * time.Second

var errUnreached = errors.New("the API server does not reach the leader at the port of the webhook")

// invitedPath matches the paths that the command calls with the user's credentials, so that the leader cannot make it
// call another one.
var invitedPath = regexp.MustCompile(`^/api/v1/(nodes|namespaces/[\w-]+/services)/https:[\w.-]+:\w+/proxy/volume/\w+$`)

// dial connects to the leader; see package volumeaccess.
func dial(ctx context.Context, config *rest.Config, of site.Name) (net.Conn, error) {
	for begin := time.Now(); ; {
		conn, err := dialOnce(ctx, config, of)
		if !errors.Is(err, errUnreached) || ctx.Err() != nil || time.Since(begin) > dialTimeout-invitationTimeout {
			return conn, err
		}
	}
}

// dialOnce asks for an invitation, and follows it.
func dialOnce(ctx context.Context, config *rest.Config, of site.Name) (_ net.Conn, err error) {
	defer func() {
		if apierrors.IsForbidden(err) {
			err = fmt.Errorf("%w: you need a ClusterRoleBinding for %s", err, of.Object("nomad-kubelet-volume-connect"))
		}
	}()
	identity, err := dialback.NewIdentity()
	if err != nil {
		return nil, err
	}
	client, err := certificates.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	invitation, err := ask(ctx, client.CertificateSigningRequests(), identity, of)
	switch {
	case err != nil:
		return nil, err
	case invitation.Error != "":
		return nil, errors.New(invitation.Error)
	case !invitedPath.MatchString(invitation.Path):
		return nil, fmt.Errorf("nomad-kubelet names the unknown path %q: use a command of its version", invitation.Path)
	}
	ctx, cancel := context.WithTimeout(ctx, invitationTimeout)
	defer cancel()
	url := client.RESTClient().Get().AbsPath(invitation.Path).URL().String()
	// The API server picks any replica, and only the leader accepts.
	for pause := time.Duration(0); ; pause += 20 * time.Millisecond {
		socket, err := open(ctx, config, url)
		if err == nil {
			conn := identity.Client(socket, invitation.Key)
			if err := conn.HandshakeContext(ctx); err != nil {
				return nil, errors.Join(err, socket.Close())
			}
			return conn, nil
		} else if apierrors.IsForbidden(err) {
			return nil, err
		} else if !timeutil.Sleep(ctx, pause) {
			return nil, fmt.Errorf("%w: %w: try again, or run kubectl nomad status", errUnreached, err)
		}
	}
}

// ask announces the key, and waits for the leader's answer.
func ask(
	ctx context.Context, requests certificates.CertificateSigningRequestInterface, identity dialback.Identity,
	of site.Name,
) (invitation volumeapi.Invitation, err error) {
	key, err := identity.Request()
	if err != nil {
		return invitation, err
	}
	request, err := requests.Create(ctx, &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "nomad-kubelet-volume-"},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			SignerName: of.Object(volumeapi.Signer), Request: key,
			Usages: []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature},
		},
	}, metav1.CreateOptions{})
	// Poll, because a watch needs the permission to see the requests of all users.
	for begin := time.Now(); err == nil; request, err = requests.Get(ctx, request.Name, metav1.GetOptions{}) {
		for _, c := range request.Status.Conditions {
			if c.Type == volumeapi.Invited {
				err = json.Unmarshal([]byte(c.Message), &invitation)
				return invitation, err
			}
		}
		if time.Since(begin) > dialTimeout {
			return invitation, errors.New("nomad-kubelet does not answer: it is down, or older than this command: " +
				"run kubectl nomad status")
		}
		timeutil.Sleep(ctx, min(10*time.Millisecond+time.Since(begin)/4, time.Second))
	}
	return invitation, err
}

func open(ctx context.Context, config *rest.Config, url string) (net.Conn, error) {
	transport, holder, err := websocket.RoundTripperFor(config)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	socket, err := websocket.Negotiate(transport, holder, request, volumeapi.Subprotocol)
	if refused, ok := errors.AsType[*httpstream.UpgradeFailureError](err); ok {
		return nil, refused.Cause
	} else if err != nil {
		return nil, err
	}
	return portforward.NewTunnelingConnection("volume", socket), nil
}
