package vm

import (
	"bytes"
	"compress/gzip"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/pem"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
	"golang.org/x/text/encoding/unicode"
)

// A testKey follows from its name.
type testKey string

func (k testKey) private() ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(k))
	return ed25519.NewKeyFromSeed(seed[:])
}

func (k testKey) signer() ssh.Signer {
	signer, _ := ssh.NewSignerFromKey(k.private())
	return signer
}

func (k testKey) line() string { return keyLine(k.signer().PublicKey()) + " " + string(k) }

func (k testKey) pem() string {
	block, _ := ssh.MarshalPrivateKey(k.private(), "")
	return string(pem.EncodeToMemory(block))
}

// certify returns the line of a certificate for a key and an account.
func (k testKey) certify(key testKey, account string) string {
	c := &ssh.Certificate{
		Key: key.signer().PublicKey(), CertType: ssh.UserCert, ValidPrincipals: []string{account},
		ValidBefore: ssh.CertTimeInfinity,
	}
	_ = c.SignCert(rand.Reader, k.signer())
	return keyLine(c)
}

func keyLine(key ssh.PublicKey) string {
	return strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key)))
}

const annKey, bobKey, caKey testKey = "ann", "bob", "ca"

func putText(t *testing.T, file, text string) string {
	t.Helper()
	if err := writePrivate(file, []byte(text)); err != nil {
		t.Fatal(err)
	}
	return file
}

func inUTF16(text string) string {
	text, _ = unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text)
	return text
}

func TestKeysArriveAsWritten(t *testing.T) {
	want := annKey.line() + "  with a PRIVATE KEY on Jürgen's laptop\n" +
		`restrict,FROM="192.0.2.7,::1",command="rrsync -ro \"/srv/a, b\"" ` + bobKey.line() + "\ncert-authority\t" + caKey.line()
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	putText(t, dir+"/private.pub", want)
	for name, text := range map[string]string{
		"plain": want, "comments": "# the team\n\n  " + want + " \n#" + annKey.line(), "mark": "\ufeff" + want,
		"CR": strings.ReplaceAll(want, "\n", "\r"), "UTF-16": inUTF16(strings.ReplaceAll(want, "\n", "\r\n")),
		"private": annKey.pem(),
	} {
		if got, err := publicKeys(t.Context(), putText(t, filepath.Join(dir, name), text)); got != want || err != nil {
			t.Errorf("%s: got the error %v and:\n%s", name, err, got)
		}
	}
	putText(t, dir+"/.ssh/id_ed25519.pub", inUTF16(want))
	putText(t, dir+"/.ssh/id_rsa.pub", "\ufeff"+bobKey.line())
	if got, err := publicKeys(t.Context(), ""); got != want+"\n"+bobKey.line() || err != nil {
		t.Errorf("the default keys: got the error %v and:\n%s", err, got)
	}
	putText(t, dir+"/.ssh/id_rsa.pub", "damaged")
	if _, err := publicKeys(t.Context(), ""); err == nil || !strings.Contains(err.Error(), "id_rsa.pub: line 1") {
		t.Errorf("a damaged default key: got the error %v", err)
	}
}

func TestOtherLinesAreRefused(t *testing.T) {
	ann, bob := annKey.line()+"\n", bobKey.line()
	for text, want := range map[string]string{
		"# nothing\n":                           "has no key",
		ann + bob[:60] + "\n" + bob[60:]:        "line 2 is no public key",
		ann + "\r\nsecret":                      "line 3 is no public key",
		ann + `command="secret ` + bob:          "line 2 is no public key",
		ann + "restrict, no-pty " + bob:         "line 2 is no public key",
		ann + "restirct " + bob:                 "line 2 has a word before its key",
		ann + "from=secret " + bob:              "line 2 has a word before its key",
		"secret.example.com " + bob:             "line 1 has a word before its key",
		annKey.line() + bob:                     "line 1 has two keys",
		bob + " J\xfcrgen":                      "line 1 is not text in UTF-8",
		caKey.certify(annKey, "ann"):            "line 1 is a certificate",
		annKey.pem():                            "line 1 begins a private key: use the output of ssh-keygen -y -f FILE",
		ann + "---- BEGIN SSH2 PUBLIC KEY ----": "(RFC 4716): use the output of ssh-keygen -i -f FILE",
		"-----BEGIN PUBLIC KEY-----":            "ssh-keygen -i -m PKCS8 -f FILE",
		"PuTTY-User-Key-File-3: ssh-ed25519":    "puttygen -L FILE",
	} {
		file := putText(t, filepath.Join(t.TempDir(), "keys"), text)
		_, err := publicKeys(t.Context(), file)
		if got := strings.ReplaceAll(fmt.Sprint(err), file, "FILE"); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%q: got the error %v, want %q without the line", text, err, want)
		}
	}
}

func inGzip(text string) string {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write([]byte(text))
	_ = w.Close()
	return packed.String()
}

func TestUserDataFiles(t *testing.T) {
	const config, script = "#cloud-config\r\nfinal_message: Grüß dich\r\n", "#!/bin/sh\ntrue\n"
	const head = "Content-Type: multipart/mixed; boundary=\"part\"\nMIME-Version: 1.0\n\n"
	const parts = head + "--part\nContent-Type: text/cloud-config\n\n" + config + "--part--\n"
	read := func(text, keys string) (got [2]string, errs [2]error) {
		for i, name := range []string{"-", putText(t, filepath.Join(t.TempDir(), "data"), text)} {
			c := &create{userDataFile: name, design: design{keys: keys}}
			errs[i] = c.readUserData(strings.NewReader(text))
			got[i] = string(c.userData)
		}
		return got, errs
	}
	accepted := map[string]string{"\ufeff" + config: config, "\ufeff" + script: script, inUTF16(config): config}
	for _, same := range []string{
		config, "\n" + script, parts, inGzip(parts), inGzip(config), "#include\nhttps://example.com/a\n",
		"## template: jinja\n#cloud-config\nfqdn: {{ v1.local_hostname }}.example.com\n", config + "disable_root: false\n",
	} {
		accepted[same] = same
	}
	for text, want := range accepted {
		if got, errs := read(text, annKey.line()); got != [2]string{want, want} || errs != [2]error{} {
			t.Errorf("%q: got %q and the errors %v", text, got, errs)
		}
	}
	const header = `the first line must be "#cloud-config"`
	for text, want := range map[string]string{
		"":                    "it is empty",
		"password: secret\n":  header,
		"---\n" + config:      header,
		"# secret\n" + config: header,
		"# cloud-config\na: |\n  MIME-Version: 1\n": header,
		inUTF16(config)[2:]:                         "UTF-8",
		config + "a: secret \xfc\n":                 "line 3 is not UTF-8",
		config + "a: [secret\n":                     "YAML",
		"## template: jinja\na: secret\n":           "its second line",
		"Content-Type: text/cloud-config\n\n":       "MIME-Version",
		head + config:                               "boundary",
		inGzip("\ufeff" + config):                   "inside gzip",
		inGzip(config)[:20]:                         "cannot unpack",
		script + strings.Repeat("#", 1<<20):         "larger than a Secret",
		config + "disable_root: false\n":            "without their options",
	} {
		_, errs := read(text, "restrict "+annKey.line())
		for _, err := range errs {
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%.80q: got the error %v, want %q without the text", text, err, want)
			}
		}
	}
}

func TestLoginHint(t *testing.T) {
	t.Chdir(t.TempDir())
	putText(t, "me", annKey.pem())
	for _, c := range []struct{ file, keys, want string }{
		{"me.pub", annKey.line(), "ssh web -i me"},
		{"me", annKey.line(), "ssh web -i me"},
		{"team", annKey.line() + "\n" + bobKey.line(), "ssh web"},
		{"me.pub", "cert-authority " + annKey.line(), "ssh web"},
		{"me.pub", `command="true" ` + annKey.line(), "exec web"},
	} {
		putText(t, map[bool]string{true: "team", false: "me.pub"}[c.file == "team"], c.keys)
		verb := &create{keyFile: c.file, design: design{name: "web"}}
		if got := strings.Join(verb.loginWith(keysIn(c.keys)), " "); got != c.want {
			t.Errorf("%s with %s: got %q, want %q", c.file, c.keys, got, c.want)
		}
	}
}
