package imagepull

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

// record lists the images that agents have pulled into one Docker engine. All other images are preloaded: each pod may
// use them, and they are never deleted. The rules are those of pkg/kubelet/images/pullmanager.
type record struct {
	// Salt is the key of the hashes of logins.
	Salt string `json:"salt"`
	// Images is by Docker's ID, so that no other name of an image avoids the check.
	Images map[string]sources `json:"images"`
	// Pulls has the pulls whose results are not in Images yet, by a random key.
	Pulls map[string]intent `json:"pulls"`
}

// sources has the repositories from which an image was pulled.
type sources map[string]access

// has reports whether a name is in one of the repositories.
func (s sources) has(name string) bool {
	_, ok := s[repository(name)]
	return ok
}

// certain reports whether a finished pull has returned the image. Otherwise, it has only appeared during a pull.
func (s sources) certain() bool {
	for _, a := range s {
		if a.Open || len(a.Logins) > 0 {
			return true
		}
	}
	return false
}

// access says who has proven the right to an image in one repository. The zero value admits nobody.
type access struct {
	// Open is true after a pull that needed no login of a pod.
	Open bool `json:"open,omitempty"`
	// Logins has the hashes of the latest logins that have pulled the image.
	Logins []string `json:"logins,omitempty"`
}

// maxLogins limits [access.Logins]. An older login must pull again.
const maxLogins = 100

// intent is stored before a pull. So its image never looks preloaded, even if the agent crashes.
type intent struct {
	// Owner is [Puller.Owner].
	Owner      string `json:"owner"`
	Repository string `json:"repository"`
	// Before has the IDs of all images that Docker had.
	Before []string `json:"before"`
	// Open is true if the pull has no login of a pod.
	Open bool `json:"open,omitempty"`
}

// localImages has the tags and digests of Docker's images, by ID.
type localImages map[string][]string

// repository returns the full name of an image without its tag and digest, or "" if the name is invalid.
func repository(name string) string {
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return ""
	}
	return ref.Name()
}

// mayHaveFetched reports whether an image can be the result of the pull. Docker names an image after it has stored it.
func (i intent) mayHaveFetched(id string, names []string) bool {
	return !slices.Contains(i.Before, id) &&
		(len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return repository(name) == i.Repository }))
}

// isTag is false for the only name that a pull by digest gives to an image, whoever has fetched that.
func isTag(name string) bool { return !strings.Contains(name, "@") }

// adopt adds the images that unfinished pulls may have fetched. Nobody has access to them yet.
func (r *record) adopt(images localImages) {
	for id, names := range images {
		if from := r.Images[id]; !from.certain() && slices.ContainsFunc(names, isTag) && !slices.ContainsFunc(names, from.has) {
			delete(r.Images, id) // somebody else has built or loaded it, and has named it since
		}
		for _, pull := range r.Pulls {
			if r.Images[id] == nil && pull.mayHaveFetched(id, names) {
				r.Images[id] = sources{pull.Repository: {}}
			}
		}
	}
}

// grant records a successful pull. login is zero if it needed none of a pod. A preloaded image stays preloaded.
func (r *record) grant(id, repository string, login inputs.Login) {
	if r.Images[id] == nil {
		return
	}
	a := r.Images[id][repository]
	if hash := r.hash(login); a.Open || login == (inputs.Login{}) {
		a = access{Open: true}
	} else if !slices.Contains(a.Logins, hash) {
		a.Logins = append(a.Logins[max(0, len(a.Logins)+1-maxLogins):], hash)
	}
	r.Images[id][repository] = a
}

// allows reports whether a pod may use the image with an ID without a pull.
func (r *record) allows(id string, image inputs.Image) bool {
	private := false
	for _, a := range r.Images[id] {
		private = private || !a.Open
	}
	a := r.Images[id][repository(image.Name)]
	return !private || a.Open ||
		slices.ContainsFunc(image.Logins, func(l inputs.Login) bool { return slices.Contains(a.Logins, r.hash(l)) })
}

func (r *record) hash(login inputs.Login) string {
	h := hmac.New(sha256.New, []byte(r.Salt))
	fmt.Fprintf(h, "%x:%x", login.Username, login.Password)
	return hex.EncodeToString(h.Sum(nil))
}
