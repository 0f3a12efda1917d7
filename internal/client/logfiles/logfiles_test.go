package logfiles

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"testing"
)

// Docker rotates while the links follow an earlier rotation. Readers take the two links for neighbours, so a file
// between them would be lost without a notice.
func TestLinksAreNeighbours(t *testing.T) {
	t.Cleanup(func() { hardLink = os.Link })
	// The rotation comes before or after the first or the second link.
	for moment := range 4 {
		t.Run(fmt.Sprint(moment), func(t *testing.T) {
			must := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			docker, log, files := t.TempDir(), Log(t.TempDir()+"/0.log"), 0
			engine := docker + "/c-json.log"
			rotate := func() {
				files++
				must(os.RemoveAll(engine+OlderExt), os.Rename(engine, engine+OlderExt),
					os.WriteFile(engine, []byte(strconv.Itoa(files)), 0o600))
			}
			hardLink = os.Link
			must(os.WriteFile(engine, []byte("0"), 0o600), log.Attach(engine))
			rotate()

			now := 0
			step := func() {
				if now++; now == moment+1 {
					rotate()
				}
			}
			hardLink = func(file, name string) error {
				step()
				defer step()
				return os.Link(file, name)
			}
			must(log.Keep(engine), log.Detach(), os.RemoveAll(docker))

			older, olderErr := os.ReadFile(log.Older())
			newest, err := os.ReadFile(string(log))
			if must(olderErr, err); string(older) != "1" || string(newest) != "2" || !log.Trimmed() {
				t.Errorf("the log has the files %s and %s, want 1 and 2; trimmed: %t", older, newest, log.Trimmed())
			}
		})
	}
}
