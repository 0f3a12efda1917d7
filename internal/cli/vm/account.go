package vm

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/remotecommand"
)

// A guest is what a VM says about itself through exec, and so without its network.
type guest struct {
	// answered is false for a guest without exec.
	answered bool
	hostKeys []ssh.PublicKey
	accounts accounts
}

// An account is one that has keys and a shell.
type account struct {
	Name   string  `json:"name"`
	Grants []grant `json:"grants"`
}

// accounts are in the order of the guest's passwd.
type accounts []account

// askGuest is the script for a [guest]. Each line gets a prefix, so that no account can speak for another.
const askGuest = `sed 's/^/host /' /etc/ssh/ssh_host_*_key.pub 2>/dev/null
set -- /etc/ssh/sshd_config.d/*.conf /etc/ssh/sshd_config
set -f
files=$(cat "$@" 2>/dev/null | sed -n 's/"//g; s/^[[:space:]]*AuthorizedKeysFile[[:space:]=]//Ip')
{ getent passwd || cat /etc/passwd; } 2>/dev/null | while IFS=: read -r name _ _ _ _ home shell; do
  case $shell in */nologin | */false) continue ;; esac
  for f in .ssh/authorized_keys .ssh/authorized_keys2 $files; do
    f=${f#%h/}
    case $f in *%u*) f=${f%%[%]u*}$name${f#*%u} ;; esac
    case $f in /*) ;; *) f=$home/$f ;; esac
    [ ! -f "$f" ] || { printf '\naccount %s\n' "$name"; head -c 262144 "$f" | sed 's/^/key /'; }
  done
done
printf '\nend\n'`

// guestOf returns the zero value for a guest without exec.
func (s *session) guestOf(ctx context.Context, pod *corev1.Pod) guest {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	out, in := io.Pipe()
	defer out.Close()
	go func() {
		in.CloseWithError(s.exec(ctx, pod, []string{"sh", "-c", askGuest}, remotecommand.StreamOptions{Stdout: in}))
	}()
	text, _ := io.ReadAll(io.LimitReader(out, 8<<20)) // the last line shows whether it is whole
	return parseGuest(string(text))
}

// accountName matches the names that are safe in ssh_config.
var accountName = regexp.MustCompile(`^\w[\w.@-]{0,63}$`)

func parseGuest(text string) (g guest) {
	var name string
	for line := range strings.Lines(text) {
		switch kind, rest, _ := strings.Cut(strings.TrimSpace(line), " "); kind {
		case "host":
			for _, key := range keysIn(rest) {
				g.hostKeys = append(g.hostKeys, key.PublicKey)
			}
		case "account":
			name = rest
		case "key":
			if keys := keysIn(rest); len(keys) > 0 && accountName.MatchString(name) {
				g.accounts.add(name, keys[0].grant())
			}
		case "end":
			g.answered = true
		}
	}
	return g
}

// add adds to the last account, or begins the next one.
func (all *accounts) add(name string, g grant) {
	if n := len(*all); n == 0 || (*all)[n-1].Name != name {
		*all = append(*all, account{Name: name})
	}
	last := &(*all)[len(*all)-1]
	last.Grants = append(last.Grants, g)
}

// named returns an account without keys for an unknown name.
func (all accounts) named(name string) account {
	if i := slices.IndexFunc(all, func(a account) bool { return a.Name == name }); i >= 0 {
		return all[i]
	}
	return account{Name: name}
}

// took returns those keys that the account has with the same rights. cloud-init also gives them to root, but only to
// print a refusal.
func (a account) took(keys []authorizedKey) []authorizedKey {
	return slices.DeleteFunc(slices.Clone(keys), func(k authorizedKey) bool { return !slices.Contains(a.Grants, k.grant()) })
}

// choose returns the account that has the VM's keys. Without one, it takes one to which the user's own keys give a
// shell. Among several, the user's own keys decide, then root comes last, and then the one with most keys of the VM wins.
func (all accounts) choose(keys []authorizedKey, own identities) (best account, found bool) {
	count := func(yes bool) int { return map[bool]int{true: 1}[yes] }
	var most []int
	for _, a := range all {
		took := len(a.took(keys))
		opens := slices.ContainsFunc(own, func(id identity) bool {
			return slices.Contains(a.Grants, grant{Holder: holderOf(id.key)})
		})
		rank := []int{count(took > 0), count(opens), count(a.Name != "root"), took}
		if (took > 0 || opens) && slices.Compare(rank, most) > 0 {
			best, found, most = a, true, rank
		}
	}
	return best, found
}
