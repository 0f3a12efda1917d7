// Package nftlab gives tests the program nft of several Debian releases.
package nftlab

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// Suite is a release of Debian.
type Suite string

// The suites of all tests.
const (
	Debian12 Suite = "bookworm" // nft 1.0.6, as in kube-proxy's image
	Debian13 Suite = "trixie"   // nft 1.1.3, whose sets crash 1.0.6
)

// Suites returns both constants, and the suite in NFT_SUITE, such as sid.
func Suites() []Suite {
	if more := os.Getenv("NFT_SUITE"); more != "" {
		return []Suite{Debian12, Debian13, Suite(more)}
	}
	return []Suite{Debian12, Debian13}
}

// Root returns a directory with the suite's nftables, iptables and their dependencies. It downloads them once.
func (s Suite) Root(t testing.TB) string {
	t.Helper()
	need.Machine(t)
	need.File(t, "/usr/share/keyrings/debian-archive-keyring.gpg")
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	repository := filepath.Dir(string(module))
	get := exec.Command("flock", ".", repository+"/tools/test/debian-program.sh", string(s), "nftables", "iptables")
	get.Dir = repository + "/.dev/test-cache/nft-" + string(s)
	if err := os.MkdirAll(get.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := get.CombinedOutput(); err != nil {
		t.Fatalf("get the nft of %s: %v: %s", s, err, out)
	}
	return get.Dir
}

// Command returns the command line that runs the suite's nft, for [netlab.NS.Run].
func (s Suite) Command(t testing.TB) string {
	t.Helper()
	return s.Root(t) + "/run usr/sbin/nft "
}

// unreadable matches what nft prints for a part that it does not understand.
var unreadable = regexp.MustCompile(`(?i)invalid type|unknown|error|warning|BUG|\bxt `)

// CheckListings checks that each nft lists all tables of a namespace, as text and as JSON, and loads the text again.
func CheckListings(t *testing.T, ns *netlab.NS) {
	t.Helper()
	for _, s := range Suites() {
		nft := s.Command(t)
		text := ns.Run(nft + "--stateless list ruleset")
		if text == "" || unreadable.MatchString(text) {
			t.Errorf("%s lists:\n%s", s, text)
		}
		if out := ns.Run(nft + "--json list ruleset"); !json.Valid([]byte(out)) {
			t.Errorf("%s lists as JSON:\n%s", s, out)
		}
		file := filepath.Join(t.TempDir(), "saved.nft")
		if err := os.WriteFile(file, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		rebooted := netlab.New(t, "rebooted")
		rebooted.Run(nft + "-f " + file)
		if diff := cmp.Diff(lines(text), lines(rebooted.Run(nft+"--stateless list ruleset"))); diff != "" {
			t.Errorf("%s loads other rules than it has saved:\n%s", s, diff)
		}
	}
}

var elementList = regexp.MustCompile(`\{ [^{}]* \}`)

// lines splits a listing. It sorts the elements of sets, and omits the sizes that nft gives to constant ones.
func lines(listing string) []string {
	listing = elementList.ReplaceAllStringFunc(listing, func(list string) string {
		elements := strings.Split(strings.Join(strings.Fields(strings.Trim(list, "{}")), " "), ", ")
		slices.Sort(elements)
		return strings.Join(elements, ", ")
	})
	return slices.DeleteFunc(strings.Split(listing, "\n"), func(l string) bool {
		return strings.HasPrefix(l, "\t\tsize ")
	})
}
