package vm

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"time"

	"golang.org/x/crypto/ssh"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const sshPort = 22

// A guest is what a VM says about itself through exec, and so without its network.
type guest struct {
	// user is the account with keys. It is empty if there is none.
	user     string
	hostKeys []ssh.PublicKey
}

// askGuest is the script for a [guest]. cloud-init also gives the keys to root, but only to print a refusal.
const askGuest = `cat /etc/ssh/ssh_host_*_key.pub 2>/dev/null
for f in /home/*/.ssh/authorized_keys /root/.ssh/authorized_keys; do [ ! -s "$f" ] || exec echo "$f"; done`

var keyOwner = regexp.MustCompile(`(?m)^(?:/home)?/([a-z_][a-zA-Z0-9_.-]{0,31})/\.ssh/authorized_keys$`)

// guestOf returns the zero value for a guest without exec.
func (s *session) guestOf(ctx context.Context, pod *corev1.Pod) (g guest) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	out, in := io.Pipe()
	defer out.Close()
	go func() {
		in.CloseWithError(s.exec(ctx, pod, []string{"sh", "-c", askGuest}, remotecommand.StreamOptions{Stdout: in}))
	}()
	text, _ := io.ReadAll(io.LimitReader(out, 64<<10))
	if found := keyOwner.FindSubmatch(text); found != nil {
		g.user = string(found[1])
	}
	g.hostKeys = parseKeys(text)
	return g
}

// A knock asks the ssh server of a VM whether it would accept a key. That needs no private key (RFC 4252, 7).
type knock struct {
	hostKey  ssh.PublicKey
	accepted bool
}

type offer struct {
	key   ssh.PublicKey
	knock *knock
}

func (o offer) PublicKey() ssh.PublicKey { return o.key }

// Sign is called only after the server has accepted the key.
func (o offer) Sign(io.Reader, []byte) (*ssh.Signature, error) {
	o.knock.accepted = true
	return nil, errors.ErrUnsupported
}

// SignWithAlgorithm lets an RSA key be offered with SHA-2.
func (o offer) SignWithAlgorithm(r io.Reader, data []byte, _ string) (*ssh.Signature, error) {
	return o.Sign(r, data)
}

// knock returns an error unless a server has shown its host key.
func (s *session) knock(ctx context.Context, pod *corev1.Pod, user string, keys []ssh.PublicKey) (k knock, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	t, err := s.dial(ctx, pod, sshPort)
	if err != nil {
		return k, err
	}
	defer t.Close()
	var offers []ssh.Signer
	for _, key := range keys {
		offers = append(offers, offer{key, &k})
	}
	conn, _, _, err := ssh.NewClientConn(tunnelConn{t}, "vm", &ssh.ClientConfig{
		User: cmp.Or(user, "root"), Auth: []ssh.AuthMethod{ssh.PublicKeys(offers...)},
		HostKeyAlgorithms: []string{ // in the order of OpenSSH
			ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSASHA512,
			ssh.KeyAlgoRSASHA256, ssh.KeyAlgoRSA,
		},
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			if k.hostKey = key; len(keys) == 0 {
				return errors.ErrUnsupported
			}
			return nil
		},
	})
	if err == nil { // the server needs no key
		k.accepted = true
		_ = conn.Close()
	}
	if k.hostKey == nil {
		return k, fmt.Errorf("no ssh server answers at port %d: %w", sshPort, err)
	}
	return k, nil
}

// tunnelConn gives a tunnel the methods that package ssh asks for, but does not need.
type tunnelConn struct{ *tunnel }

func (tunnelConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (tunnelConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (tunnelConn) SetDeadline(time.Time) error      { return nil }
func (tunnelConn) SetReadDeadline(time.Time) error  { return nil }
func (tunnelConn) SetWriteDeadline(time.Time) error { return nil }

// verify returns an error if the server that has answered is not the guest's.
func (g guest) verify(k knock) error {
	same := func(key ssh.PublicKey) bool { return bytes.Equal(key.Marshal(), k.hostKey.Marshal()) }
	if len(g.hostKeys) > 0 && !slices.ContainsFunc(g.hostKeys, same) {
		return fmt.Errorf("the ssh server shows the host key %s, which is not in the guest's /etc/ssh",
			ssh.FingerprintSHA256(k.hostKey))
	}
	return nil
}

// keyPatience is how long an uploaded guest gets for our keys after its first sign of life. It may have no cloud-init.
const keyPatience = 45 * time.Second

// untilLogin waits until the guest accepts one of the keys. If that is optional, it gives up without an error.
func (st *start) untilLogin(ctx context.Context, keys string, optional bool) (works bool, _ error) {
	var g guest
	var alive, tried time.Time
	st.goal = "a login to VM " + st.vm.name
	err := st.untilPod(ctx, func(pod *corev1.Pod) (bool, error) {
		if time.Since(tried) < 500*time.Millisecond {
			return false, nil
		}
		defer func() { tried = time.Now() }()
		// Before its boot has ended, exec would wait for the guest.
		if g.user == "" && (!alive.IsZero() || pod.Annotations[translate.AnnotationVMReady] != "") {
			g = st.guestOf(ctx, pod)
		}
		var offered []ssh.PublicKey
		if g.user != "" { // a server can lock out a caller after refused keys
			offered = parseKeys([]byte(keys))
		}
		k, err := st.knock(ctx, pod, g.user, offered)
		if alive.IsZero() && (err == nil || pod.Annotations[vmlan.Address] != "") {
			alive = time.Now()
		}
		if works = err == nil && k.accepted; works {
			if g.verify(k) != nil { // cloud-init has replaced the keys since
				g = st.guestOf(ctx, pod)
			}
			return true, fail(st.recordHost(ctx, g, k))
		} else if optional && !alive.IsZero() && time.Since(alive) > keyPatience {
			st.show.note("The guest runs, but has not taken your ssh key. Log in with one of its own accounts.")
			return true, nil
		}
		return false, cmp.Or(err, errors.New("the guest does not accept your ssh key"))
	})
	return works, err
}

// recordHost stores the host key of a new VM. Its root claim did not exist when the machine was read.
func (st *start) recordHost(ctx context.Context, g guest, k knock) error {
	m, _, err := st.find(ctx, st.vm.name)
	if err != nil {
		return err
	}
	return st.hostsOf(m).learn(g, k)
}

func (c *create) awaitLogin(ctx context.Context, st *start) error {
	if err := st.untilReady(ctx); err != nil {
		return err
	}
	next := []string{"console", c.name}
	if c.keys != "" {
		switch works, err := st.untilLogin(ctx, c.keys, c.diskFile != ""); {
		case err != nil:
			return fmt.Errorf("%w. If the image has no ssh server or no cloud-init, use --ssh-key none", err)
		case works && c.keyFile != "":
			next = []string{"ssh", c.name, "-i", privateKeyOf(c.keyFile)}
		case works:
			next[0] = "ssh"
		}
	}
	fmt.Fprintf(st.out, "VM %s is running. To log in, run:\n  %s\n", c.name, st.hint(next...))
	return nil
}
