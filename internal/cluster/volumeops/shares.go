package volumeops

import (
	"math"

	utilcache "k8s.io/apimachinery/pkg/util/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

const (
	// These many clones can copy at once, in all and of one namespace.
	maxClones, maxClonesEach = 12, 4
	// These many commands can run at once, in all and for one namespace. Each has a connection to the webhook's port.
	maxSessions, maxSessionsEach = 256, 128
)

// shares keep one namespace from using up what all have in common. The agents divide their own copies.
type shares struct {
	cloning, sessions *share.Semaphore
	// opening has a slot for each source claim. So of the clones of a busy claim, only one waits in a slot of cloning.
	opening *share.Semaphore
	// waited has the namespaces that have lately used their cloneWait.
	waited *utilcache.Expiring
}

func newShares() shares {
	return shares{
		cloning: share.NewSemaphore(maxClones, maxClonesEach), sessions: share.NewSemaphore(maxSessions, maxSessionsEach),
		opening: share.NewSemaphore(math.MaxInt64, 1), waited: utilcache.NewExpiring(),
	}
}
