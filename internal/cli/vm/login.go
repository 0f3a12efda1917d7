package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const sshPort = 22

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

var errNoServer = errors.New("no ssh server answers")

// knock returns an error unless a server has shown its host key.
func (s *session) knock(ctx context.Context, pod *corev1.Pod, user string, keys []authorizedKey) (k knock, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	t, err := s.dial(ctx, pod, sshPort)
	if err != nil {
		return k, err
	}
	defer t.Close()
	var offers []ssh.Signer
	for _, key := range keys {
		offers = append(offers, offer{key.PublicKey, &k})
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
	if k.hostKey == nil || !k.accepted && ctx.Err() != nil {
		return k, fmt.Errorf("%w at port %d: %w", errNoServer, sshPort, err)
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
	same := func(key ssh.PublicKey) bool { return sameKey(key, k.hostKey) }
	if len(g.hostKeys) > 0 && !slices.ContainsFunc(g.hostKeys, same) {
		return fmt.Errorf("the ssh server shows the host key %s, which is not in the guest's /etc/ssh",
			ssh.FingerprintSHA256(k.hostKey))
	}
	return nil
}

// keyPatience is how long a guest gets for our keys, if it may never take them.
const keyPatience = 45 * time.Second

// errKeysNotTaken ends the wait for an uploaded guest, which may have no cloud-init.
var errKeysNotTaken = errors.New("the guest runs, but has not taken your ssh key")

// A login is the wait for a new guest to take its keys.
type login struct {
	keys []authorizedKey
	// uploaded is true for a guest with its own accounts.
	uploaded bool
	ask      func(*corev1.Pod) guest
	knock    func(pod *corev1.Pod, user string, keys []authorizedKey) (knock, error)
	now      func() time.Time

	// guest and answer are the last results of ask and knock.
	guest  guest
	answer knock
	// alive is the guest's first sign of life, and denied its first clear no.
	alive, denied, next time.Time
	// The pauses grow. sshd locks out an address after several refusals, and all logins share that of the tunnel.
	askPause, knockPause time.Duration
}

// poll returns true when the login works. After an error that is no [failure], it can be called again.
func (l *login) poll(pod *corev1.Pod) (bool, error) {
	if l.now().Before(l.next) {
		return false, nil
	}
	pause, denied, err := l.try(pod)
	if err == nil {
		return true, nil
	}
	now := l.now()
	if l.next = now.Add(pause); l.alive.IsZero() && (l.answer.hostKey != nil || pod.Annotations[vmlan.Address] != "") {
		l.alive = now
	}
	if denied && l.denied.IsZero() {
		l.denied = now
	}
	switch {
	case l.uploaded && !l.alive.IsZero() && now.Sub(l.alive) > keyPatience:
		return false, fail(errKeysNotTaken)
	case denied && now.Sub(l.denied) > keyPatience && pod.Annotations[translate.AnnotationVMReady] == "cloud-init":
		return false, fail(err) // cloud-init has finished
	}
	return false, err
}

// try makes one attempt. denied is true if the guest itself has said no.
func (l *login) try(pod *corev1.Pod) (pause time.Duration, denied bool, err error) {
	const short = 500 * time.Millisecond
	// Before its boot has ended, exec would wait for the guest.
	asks := !l.alive.IsZero() || pod.Annotations[translate.AnnotationVMReady] != ""
	if asks {
		l.guest = l.ask(pod)
	}
	a, found := l.guest.accounts.choose(l.keys, nil)
	// The other keys may be right although sshd refuses them to us. It is enough that the account has them.
	offered := slices.DeleteFunc(a.took(l.keys), func(k authorizedKey) bool { return !k.unconditional() })
	if found || l.answer.hostKey == nil {
		l.answer, err = l.knock(pod, a.Name, offered[:min(len(offered), 3)])
	}
	switch {
	case err != nil && !errors.Is(err, errNoServer):
		return short, false, err
	case !found && l.guest.answered:
		l.askPause = min(l.askPause+short, 5*time.Second)
		return l.askPause, true, errors.New("no account of the guest has your ssh key. If the user-data has users, list " +
			"default among them. If they have their own keys, or the image has no cloud-init, use --ssh-key none")
	case err != nil:
		return short, false, fmt.Errorf("%w. If the image has no ssh server, use --ssh-key none", err)
	case !found:
		return short, false, errors.New("the guest does not tell its accounts through exec. " +
			"If the image has no cloud-init, use --ssh-key none")
	case len(offered) > 0 && !l.answer.accepted:
		l.knockPause = min(max(2*l.knockPause, 2*time.Second), 30*time.Second)
		return l.knockPause, true, fmt.Errorf("the account %s has your ssh key, but the guest's ssh server refuses it", a.Name)
	}
	return 0, false, nil
}

// untilLogin waits until the guest accepts one of the keys, and stores what ssh must know of it.
func (st *start) untilLogin(ctx context.Context, keys []authorizedKey, uploaded bool) error {
	l := &login{
		keys: keys, uploaded: uploaded, now: time.Now,
		ask: func(pod *corev1.Pod) guest { return st.guestOf(ctx, pod) },
		knock: func(pod *corev1.Pod, user string, keys []authorizedKey) (knock, error) {
			return st.knock(ctx, pod, user, keys)
		},
	}
	st.goal = "a login to VM " + st.vm.name
	if err := st.untilPod(ctx, l.poll); err != nil {
		return err
	}
	if l.guest.verify(l.answer) != nil { // cloud-init has replaced the keys since
		l.guest = l.ask(st.vm.pod)
	}
	m, _, err := st.find(ctx, st.vm.name) // the root claim did not exist when the machine was read
	if err != nil {
		return err
	}
	return st.hostsOf(m).learn(l.guest, l.answer)
}

func (c *create) awaitLogin(ctx context.Context, st *start) error {
	if err := st.untilReady(ctx); err != nil {
		return err
	}
	next := []string{"console", c.name}
	if keys := keysIn(c.keys); len(keys) > 0 {
		switch err := st.untilLogin(ctx, keys, c.diskFile != ""); {
		case errors.Is(err, errKeysNotTaken):
			st.show.note("The guest runs, but has not taken your ssh key. Log in with one of its own accounts.")
		case err != nil:
			return err
		default:
			next = c.loginWith(keys)
		}
	}
	fmt.Fprintf(st.out, "VM %s is running. To log in, run:\n  %s\n", c.name, st.hint(next...))
	return nil
}

// loginWith returns the verb that gives a shell in a guest with the keys.
func (c *create) loginWith(keys []authorizedKey) []string {
	var shells account
	for _, key := range keys {
		if !key.has("command", "from") {
			shells.Grants = append(shells.Grants, key.grant())
		}
	}
	if len(shells.Grants) == 0 {
		return []string{"exec", c.name}
	}
	// Without -i, the verb finds the key in ~/.ssh or in the agent.
	private := strings.TrimSuffix(c.keyFile, ".pub")
	if isFile(private+".pub") && len(identitiesOf(private).opening(shells)) > 0 {
		return []string{"ssh", c.name, "-i", private}
	}
	return []string{"ssh", c.name}
}
