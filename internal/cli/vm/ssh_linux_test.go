package vm

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh/agent"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// An sshLab is a user with OpenSSH, a full agent, and settings for all hosts.
type sshLab struct {
	*testing.T
	home, sshd string
	agent      agent.Agent
}

func newSSHLab(t *testing.T) sshLab {
	need.Machine(t)
	need.Programs(t, "unshare")
	need.File(t, "/usr/share/keyrings/debian-archive-keyring.gpg")
	repository, _ := filepath.Abs("../../..")
	// Unpacked, the server starts no service.
	get := exec.Command("flock", ".", repository+"/tools/test/debian-program.sh", "bookworm", "openssh-server")
	get.Dir = repository + "/.dev/test-cache/openssh"
	if err := os.MkdirAll(get.Dir, 0o755); err != nil {
		t.Fatal(err)
	} else if out, err := get.CombinedOutput(); err != nil {
		t.Fatalf("get OpenSSH: %v: %s", err, out)
	}
	home, err := os.MkdirTemp("", "ssh") // the path of a socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(home) })
	l := sshLab{t, home, get.Dir + "/run", agent.NewKeyring()}
	l.program(home+"/bin/ssh", fmt.Sprintf(`exec '%s' usr/bin/ssh -F %s/.ssh/config -o BatchMode=yes "$@"`, l.sshd, home))
	l.program(home+"/bin/ssh-add", fmt.Sprintf(`exec '%s' usr/bin/ssh-add "$@"`, l.sshd))
	t.Setenv("HOME", home)
	t.Setenv("PATH", home+"/bin:"+os.Getenv("PATH"))
	t.Setenv("SSH_AUTH_SOCK", home+"/agent")
	putText(t, home+"/.ssh/config", fmt.Sprintf(`Include %[1]s/vms
Host *
  User nobody
  IdentityFile %[1]s/work
  ControlMaster auto
  ControlPath %[1]s/shared-%%C
  ControlPersist 2
  ProxyCommand false
  StrictHostKeyChecking no
  PreferredAuthentications password
`, home))
	socket, err := net.Listen("unix", home+"/agent")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	go func() {
		for conn, err := socket.Accept(); err == nil; conn, err = socket.Accept() {
			go func() { _, _ = agent.ServeAgent(l.agent, conn), conn.Close() }()
		}
	}()
	for i := range 8 {
		l.load(testKey(fmt.Sprint("other-", i)))
	}
	return l
}

func (l sshLab) load(key testKey) {
	if err := l.agent.Add(agent.AddedKey{PrivateKey: key.private(), Comment: string(key)}); err != nil {
		l.Fatal(err)
	}
}

func (l sshLab) program(file, script string) {
	if err := os.Chmod(putText(l.T, file, "#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		l.Fatal(err)
	}
}

// A labVM is the VM web of a cluster. It is a mount namespace with its own accounts and sshd.
type labVM struct {
	sshLab
	cluster, dir, keys string
	asked              int
}

// vm gives keys to the account debian, as cloud-init does. The accounts before it have bob's key, or no shell.
func (l sshLab) vm(cluster, keys string) *labVM {
	v := &labVM{sshLab: l, cluster: cluster, dir: l.TempDir(), keys: keys}
	passwd := "sshd:*:100:100::/:/sbin/nologin\nbackup:*:0:0::" + v.dir + "/debian:/sbin/nologin\n"
	for _, name := range []string{"root", "alice", "debian", "robot"} {
		passwd += fmt.Sprintf("%s:*:0:0::%s/%[1]s:/bin/sh\n", name, v.dir)
	}
	for file, text := range map[string]string{
		"passwd": passwd, "ssh/host": testKey(cluster).pem(), "ssh/ssh_host_ed25519_key.pub": testKey(cluster).line() + "\n",
		"ssh/sshd_config": "HostKey /etc/ssh/host\nStrictModes no\nSetEnv CLUSTER=" + cluster +
			"\nAuthorizedKeysFile %h/.ssh/authorized_keys /etc/ssh/keys/%u\n",
		"root/.ssh/authorized_keys":   refusal + annKey.line(),
		"alice/.ssh/authorized_keys":  bobKey.line() + "\naccount root\nhost " + bobKey.line(),
		"debian/.ssh/authorized_keys": keys, "ssh/keys/robot": testKey("robot").line(), "robot/.profile": "",
	} {
		putText(l.T, filepath.Join(v.dir, file), text)
	}
	l.program(v.dir+"/enter", `cd "${0%/*}"; exec unshare --mount sh -ec 'mount -t tmpfs run /run; mkdir /run/sshd
		mount --bind . /etc; exec "$@"' sh "$@"`)
	l.program(v.dir+"/"+oddProgram, fmt.Sprintf(`exec '%s/enter' '%s' usr/sbin/sshd -i`, v.dir, l.sshd))
	return v
}

const oddProgram = "it's \"100%\" $of `a` \\proxy\\"

func (v *labVM) ask() guest {
	v.asked++
	out, err := exec.Command(v.dir+"/enter", "sh", "-c", askGuest).Output()
	if err != nil {
		v.Fatal(err)
	}
	return parseGuest(string(out))
}

// settings does what the verb does before it runs ssh.
func (v *labVM) settings(user string, o sshFlags) (*host, []string) {
	m := &machine{name: "web", namespace: "default", pod: &corev1.Pod{}}
	m.pod.UID = "pod"
	h := newHost(v.home+"/state 1", v.cluster, m)
	h.show = newDisplay(io.Discard)
	h.setUnique(v.cluster, "default")
	if !h.known() {
		if err := h.learn(v.ask(), knock{hostKey: testKey(v.cluster).signer().PublicKey()}); err != nil {
			v.Fatal(err)
		}
	}
	login, err := o.loginSettings(v.Context(), h, user, keysIn(v.keys), v.ask)
	if err != nil {
		v.Fatal(err)
	}
	return h, slices.Concat(o.options, h.settings([]string{v.dir + "/" + oddProgram}, "linux"), login)
}

const whereAmI = "echo $USER@$CLUSTER"

func (l sshLab) wantOutput(what, want string, cmd *exec.Cmd) {
	l.Helper()
	if out, err := cmd.CombinedOutput(); strings.TrimSpace(string(out)) != want {
		l.Errorf("%s: got the error %v, want %s:\n%s", what, err, want, out)
	}
}

func (v *labVM) wantLogin(what, want, user string, o sshFlags) {
	v.Helper()
	h, settings := v.settings(user, o)
	v.wantOutput(what, want+"@"+v.cluster, sshProcess(v.Context(), h, settings, []string{whereAmI}))
}

func TestSSHFindsAccountAndKey(t *testing.T) {
	l := newSSHLab(t)
	const backup testKey = "backup"
	l.load(backup)
	v := l.vm("a", `command="echo backup" `+backup.line()+"\n"+annKey.line())
	v.wantLogin("with -i", "debian", "", sshFlags{identities: []string{putText(t, l.home+"/key", annKey.pem())}})
	for what, files := range map[string]map[string]string{
		"a default key":     {".ssh/id_ed25519": annKey.pem(), ".ssh/id_ed25519.pub": annKey.line()},
		"the key of Host *": {"work": annKey.pem()},
	} {
		for name, text := range files {
			putText(t, filepath.Join(l.home, name), text)
		}
		v.wantLogin(what, "debian", "", sshFlags{})
		for name := range files {
			_ = os.Remove(filepath.Join(l.home, name))
		}
	}
	for _, key := range []testKey{bobKey, annKey, "robot"} {
		l.load(key)
	}
	v.wantLogin("the agent's last keys", "debian", "", sshFlags{})
	v.wantLogin("a named account", "alice", "alice", sshFlags{})
	v.wantLogin("an account in -o, with its keys in /etc", "robot", "", sshFlags{options: []string{"user=robot"}})
	if v.asked != 1 {
		t.Errorf("the guest was asked %d times", v.asked)
	}

	h, _ := v.settings("", sshFlags{})
	putText(t, h.file, "# pod alice\nweb.default.vm "+testKey("a").line()+"\n")
	v.wantLogin("an account in the file of an earlier release", "debian", "", sshFlags{})

	late := l.vm("late", "")
	late.keys = testKey("late-key").line()
	own := sshFlags{identities: []string{putText(t, l.home+"/key", testKey("late-key").pem())}}
	if _, settings := late.settings("", own); slices.ContainsFunc(settings, userOption.MatchString) {
		t.Errorf("no account has the key, but the settings are %q", settings)
	}
	putText(t, late.dir+"/debian/.ssh/authorized_keys", late.keys)
	late.wantLogin("a key that has come later", "debian", "", own)

	putText(t, l.home+"/.ssh/id_ecdsa", testKey("signed").pem())
	putText(t, l.home+"/.ssh/id_ecdsa.pub", testKey("signed").line())
	putText(t, l.home+"/.ssh/id_ecdsa-cert.pub", caKey.certify("signed", "debian"))
	l.vm("ca", "cert-authority "+caKey.line()).wantLogin("a certificate", "debian", "", sshFlags{})
}

func TestSSHKeepsClustersApart(t *testing.T) {
	l := newSSHLab(t)
	l.load(annKey)
	var entries bytes.Buffer
	var hosts []*host
	for _, cluster := range []string{"staging", "production"} {
		v := l.vm(cluster, annKey.line())
		v.wantLogin("the verb", "debian", "", sshFlags{})
		v.wantLogin("with a shared connection", "debian", "", sshFlags{options: []string{"ControlPath " + l.home + "/own-%n"}})
		h, settings := v.settings("", sshFlags{})
		if err := h.writeEntry(&entries, settings); err != nil {
			t.Fatal(err)
		}
		putText(t, l.home+"/vms", entries.String())
		l.wantOutput("the entry", "debian@"+cluster, exec.Command("ssh", h.unique, whereAmI))
		if hosts = append(hosts, h); len(hosts) == 1 {
			l.wantOutput("the short name", "debian@staging", exec.Command("ssh", "web.default.vm", whereAmI))
		}
		// An entry of an earlier release has no alias.
		for alias, want := range map[string]bool{hosts[0].unique: true, "web.default.vm": len(hosts) == 1, "": len(hosts) == 1} {
			if err := hosts[0].checkAlias(alias); (err == nil) != want {
				t.Errorf("the alias %q with %d entries: got the error %v", alias, len(hosts), err)
			}
		}
	}
}

func TestKeysOfTheAgent(t *testing.T) {
	l := newSSHLab(t)
	if got, err := publicKeys(t.Context(), ""); err != nil || !strings.HasSuffix(got, "\n"+testKey("other-7").line()) {
		l.Errorf("got the error %v and:\n%s", err, got)
	}
}
