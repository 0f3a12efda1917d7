package vm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/crypto/ssh"
	"k8s.io/client-go/util/homedir"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

var errNoKey = errors.New("you have no ssh key: make one with ssh-keygen -t ed25519, or use --ssh-key FILE or --ssh-key none")

// publicKeys returns the lines with keys for the value of --ssh-key, as the user has written them. By default, they are
// those that ssh tries.
func publicKeys(ctx context.Context, file string) (string, error) {
	var lines []string
	var err error
	switch file {
	case "none":
	case "":
		if lines, err = defaultKeys(ctx); err != nil {
			return "", fmt.Errorf("%w. To use other keys, add --ssh-key FILE", err)
		} else if len(lines) == 0 {
			return "", errNoKey
		}
	default:
		if lines, err = readKeys(file); err == nil && len(lines) == 0 {
			err = fmt.Errorf("%s has no key: name a file such as ~/.ssh/id_ed25519.pub", file)
		}
		if err != nil {
			return "", fmt.Errorf("--ssh-key: %w", err)
		}
	}
	return strings.Join(lines, "\n"), nil
}

func defaultKeys(ctx context.Context) (all []string, _ error) {
	for _, name := range []string{"id_ed25519", "id_ecdsa", "id_rsa", "id_ed25519_sk", "id_ecdsa_sk"} {
		lines, err := readKeys(filepath.Join(homedir.HomeDir(), ".ssh", name+".pub"))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		all = append(all, lines...)
	}
	if len(all) > 0 {
		return all, nil
	}
	for n, line := range splitLines(agentKeys(ctx, "")) {
		// An agent has a certificate beside its key.
		if err := checkKey(line); err == nil {
			all = append(all, line)
		} else if line != "" && !errors.Is(err, errCertificate) {
			return nil, fmt.Errorf("ssh-add -L: line %d %w", n+1, err)
		}
	}
	return all, nil
}

var privateKey = regexp.MustCompile(`(?m)^-----BEGIN [A-Z ]*PRIVATE KEY-----`)

// otherFormats are the first lines of keys that sshd does not read, with the commands that convert them.
var otherFormats = []struct {
	first         *regexp.Regexp
	what, command string
}{
	{privateKey, "a private key", "ssh-keygen -y -f %s"},
	{regexp.MustCompile(`^PuTTY-User-Key-File-`), "a private key of PuTTY", "puttygen -L %s"},
	{regexp.MustCompile(`^---- BEGIN SSH2 `), "a key in the format of PuTTYgen (RFC 4716)", "ssh-keygen -i -f %s"},
	{regexp.MustCompile(`^-----BEGIN PUBLIC KEY`), "a key in the format PKCS8", "ssh-keygen -i -m PKCS8 -f %s"},
	{regexp.MustCompile(`^-----BEGIN RSA PUBLIC KEY`), "a key in the format PEM", "ssh-keygen -i -m PEM -f %s"},
}

// readKeys returns the lines of a file that are neither empty nor comments. For a private key, it reads the public one
// beside it. No error quotes a line.
func readKeys(file string) (lines []string, _ error) {
	text, err := textfile.Read(file)
	if err != nil {
		return nil, err
	} else if privateKey.Match(text) && isFile(file+".pub") {
		return readKeys(file + ".pub")
	}
	for n, line := range splitLines(string(text)) {
		if line == "" || line[0] == '#' {
			continue
		}
		for _, f := range otherFormats {
			if f.first.MatchString(line) {
				return nil, fmt.Errorf("%s: line %d begins %s: use the output of %s",
					file, n+1, f.what, fmt.Sprintf(f.command, shellLine([]string{file})))
			}
		}
		if err := checkKey(line); err != nil {
			return nil, fmt.Errorf("%s: line %d %w", file, n+1, err)
		}
		lines = append(lines, line)
	}
	return lines, nil
}

var lineEnd = regexp.MustCompile(`\r\n|\r|\n`)

func splitLines(text string) []string {
	lines := lineEnd.Split(text, -1)
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	return lines
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

var errCertificate = errors.New("is a certificate, which sshd ignores there: " +
	"use the key itself, or cert-authority and the key of the authority")

// keyOption matches the options in sshd(8). sshd ignores a line with any other.
var keyOption = regexp.MustCompile(`^(?i:restrict|cert-authority|` +
	`(no-)?((agent|port|x11)-forwarding|pty|user-rc|touch-required|verify-required)|` +
	`(command|environment|expiry-time|from|permitlisten|permitopen|principals|tunnel)="(\\"|[^"])*")$`)

// keyData matches the beginning of a key after its type.
var keyData = regexp.MustCompile(`(ssh-|ecdsa-)\S+\s+AAAA[A-Za-z0-9+/]{40}`)

// checkKey returns why sshd or cloud-init would not take a line as it is meant. The error completes "line 1".
func checkKey(line string) error {
	key, comment, options, _, err := ssh.ParseAuthorizedKey([]byte(line))
	switch {
	case !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
		return errors.New("is not text in UTF-8: save the file in that encoding")
	case err != nil:
		return errors.New("is no public key of OpenSSH: write each key on one line, as in ~/.ssh/id_ed25519.pub, " +
			"and # before a comment. ssh-keygen -i -f FILE converts other formats")
	case slices.ContainsFunc(options, func(o string) bool { return !keyOption.MatchString(o) }):
		return errors.New("has a word before its key that is no option of sshd: see AUTHORIZED_KEYS in man sshd")
	case keyData.MatchString(comment):
		return errors.New("has two keys: write each on its own line")
	}
	if _, ok := key.(*ssh.Certificate); ok {
		return errCertificate
	}
	return nil
}

// An authorizedKey is a line of authorized_keys.
type authorizedKey struct {
	ssh.PublicKey
	options []string
}

// keysIn skips all lines that are no keys, as sshd does.
func keysIn(text string) (keys []authorizedKey) {
	for rest := []byte(text); ; {
		key, _, options, after, err := ssh.ParseAuthorizedKey(rest)
		if err != nil {
			return keys
		}
		keys, rest = append(keys, authorizedKey{key, options}), after
	}
}

// has reports whether the key has one of the options.
func (k authorizedKey) has(names ...string) bool {
	return slices.ContainsFunc(k.options, func(option string) bool {
		name, _, _ := strings.Cut(strings.ToLower(option), "=")
		return slices.Contains(names, name)
	})
}

// unconditional reports whether sshd accepts the key itself, from everywhere and always.
func (k authorizedKey) unconditional() bool { return !k.has("cert-authority", "from", "expiry-time") }

// A grant is what a line of authorized_keys allows.
type grant struct {
	Holder holder `json:"holder"`
	// Forced is true if the holder gets a fixed command, and no shell.
	Forced bool `json:"forced,omitempty"`
}

// A holder is the fingerprint of a key. With the prefix "signed by ", it means the certificates of that key.
type holder string

func holderOf(key ssh.PublicKey) holder {
	if certificate, ok := key.(*ssh.Certificate); ok {
		return "signed by " + holderOf(certificate.SignatureKey)
	}
	return holder(ssh.FingerprintSHA256(key))
}

func (k authorizedKey) grant() grant {
	g := grant{holderOf(k.PublicKey), k.has("command")}
	if k.has("cert-authority") {
		g.Holder = "signed by " + g.Holder
	}
	return g
}
