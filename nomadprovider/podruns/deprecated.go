package podruns

import (
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
)

// The names in this file remain for other programs (docs/reference/compatibility.md).

// Deadline is [podtime.Deadline].
type Deadline = podtime.Deadline

// Backoff is [podtime.Backoff].
func Backoff(ends int) time.Duration { return podtime.Backoff(ends) }
