package vm

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// guestWith returns a guest from pairs of an account and a line of its authorized_keys.
func guestWith(pairs ...string) guest {
	var text string
	for i := 0; i < len(pairs); i += 2 {
		text += "account " + pairs[i] + "\nkey " + pairs[i+1] + "\n"
	}
	return parseGuest(text + "end\n")
}

// refusal is the option with which cloud-init gives keys to root.
const refusal = `no-port-forwarding,command="echo 'Please login as the user \"debian\"';exit 142" `

func TestWaitForLogin(t *testing.T) {
	ann, bob := annKey.line(), bobKey.line()
	with := func(line string) guest { return guestWith("root", refusal+ann, "alice", bob, "debian", line) }
	for name, c := range map[string]struct {
		keys, ready string
		// guest is the answer from the tenth second on. Before that, only alice has a key.
		guest                       guest
		refuses, noServer, uploaded bool
		// want is a part of the result.
		want   string
		advice bool
	}{
		"a second account": {keys: ann, guest: with(ann), want: "works"},
		"a forced command": {keys: `command="true" ` + ann, guest: with(`command="true" ` + ann), want: "works"},
		"an authority":     {keys: "cert-authority " + ann, guest: with("cert-authority " + ann), refuses: true, want: "works"},
		"another address":  {keys: `from="::2" ` + ann, guest: with(`from="::2" ` + ann), refuses: true, want: "works"},
		"only root's refusal": {
			keys: ann, ready: "cloud-init", guest: guestWith("root", refusal+ann), want: "final: no account", advice: true,
		},
		"refused":           {keys: ann, guest: with(ann), refuses: true, want: "waits: the account debian"},
		"refused for good":  {keys: ann, ready: "cloud-init", guest: with(ann), refuses: true, want: "final: the account debian"},
		"no server":         {keys: ann, guest: with(ann), noServer: true, want: "waits: no ssh server", advice: true},
		"no exec":           {keys: ann, want: "waits: the guest does not tell", advice: true},
		"an uploaded guest": {keys: ann, uploaded: true, want: "final: the guest runs"},
	} {
		now := time.Unix(1, 0)
		var penalty time.Time // as in OpenSSH's srclimit.c
		l := &login{keys: keysIn(c.keys), uploaded: c.uploaded, now: func() time.Time { return now }}
		l.ask = func(*corev1.Pod) guest {
			if now.Unix() < 10 && c.guest.answered {
				return guestWith("alice", bob)
			}
			return c.guest
		}
		l.knock = func(_ *corev1.Pod, user string, keys []authorizedKey) (knock, error) {
			if c.noServer {
				return knock{}, errNoServer
			} else if len(keys) > 0 && user != "debian" {
				t.Errorf("%s: a key is offered to %s", name, user)
			}
			if penalty.Before(now) {
				penalty = now
			}
			if penalty = penalty.Add(time.Duration(1+4*len(keys)) * time.Second); penalty.Sub(now) > 15*time.Second {
				t.Errorf("%s: sshd locks the address out", name)
			}
			return knock{caKey.signer().PublicKey(), len(keys) > 0 && !c.refuses}, nil
		}
		pod := &corev1.Pod{}
		pod.Annotations = map[string]string{translate.AnnotationVMReady: c.ready}
		got := "waits: "
		for ; now.Unix() < 300 && strings.HasPrefix(got, "waits"); now = now.Add(250 * time.Millisecond) {
			works, err := l.poll(pod)
			if _, final := errors.AsType[failure](err); final {
				got = "final: " + err.Error()
			} else if err != nil {
				got = "waits: " + err.Error()
			} else if works {
				got = "works"
			}
		}
		if !strings.HasPrefix(got, c.want) || strings.Contains(got, "--ssh-key none") != c.advice {
			t.Errorf("%s: got %q, want %q. The advice fits: %t", name, got, c.want, c.advice)
		}
	}
}

func TestProxyLineForWindows(t *testing.T) {
	for want, words := range map[string][]string{
		`"C:/bin/kubectl-nomad.exe" vm --context=a`:           {"C:/bin/kubectl-nomad.exe", "vm", "--context=a"},
		`"C:\Program Files\a.exe" "--kubeconfig=C:\O'Brien$"`: {`C:\Program Files\a.exe`, `--kubeconfig=C:\O'Brien$`},
		`"a.exe" "C:\dir\\" "a\\\"b\"" "100%%" ""`:            {"a.exe", `C:\dir\`, `a\"b"`, "100%", ""},
	} {
		if got := proxyLine(words, "windows"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func FuzzGuestAccounts(f *testing.F) {
	f.Add("account debian\nkey " + annKey.line() + "\naccount -oProxyCommand=a\nkey " + annKey.line())
	f.Fuzz(func(t *testing.T, text string) {
		for _, a := range parseGuest(text).accounts {
			if configWord(a.Name) != a.Name || a.Name[0] == '-' {
				t.Errorf("the account %q is not safe in ssh_config", a.Name)
			}
		}
	})
}
