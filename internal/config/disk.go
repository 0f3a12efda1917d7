package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// DiskPressure specifies when the disk of a Nomad client is too full.
type DiskPressure struct {
	// MinFree is the disk space that must stay available, such as 10% or 20Gi. 0% turns the check off. Default: 15% of
	// a file system with Docker's data, and 10% of another one.
	MinFree any `json:"minFree,omitempty"`
	// MinFreeInodes is how many inodes must stay free, such as 5% or 500k. 0% turns the check off. Default: 5%.
	MinFreeInodes any `json:"minFreeInodes,omitempty"`
	// TransitionPeriod is how long a client must have enough room again before it gets new pods.
	TransitionPeriod metav1.Duration `json:"transitionPeriod,omitzero"`
}

// The kubelet's defaults for nodefs and imagefs (pkg/kubelet/eviction/defaults_linux.go). Both apply to a file system
// that is both.
var (
	defaultMinFree          = threshold{percent: 10, limit: math.MaxInt64}
	defaultMinFreeForImages = threshold{percent: 15, limit: math.MaxInt64}
	defaultMinFreeInodes    = threshold{percent: 5, limit: math.MaxInt64}
)

// The defaults of earlier releases, as settings. They stay in force while the present ones would evict pods.
const (
	FormerMinFree       = "the smaller of 10% and 4Gi"
	FormerMinFreeInodes = "the smaller of 5% and 100k"
)

const defaultTransitionPeriod = 5 * time.Minute

// threshold is the smaller of a share of a file system and a fixed amount.
type threshold struct {
	percent float64
	limit   int64
}

// parseThreshold returns false if the setting is neither a percentage nor a quantity.
func parseThreshold(setting any) (_ threshold, ok bool) {
	text := fmt.Sprint(setting)
	switch text {
	case FormerMinFree:
		return threshold{10, 4 << 30}, true
	case FormerMinFreeInodes:
		return threshold{5, 100_000}, true
	}
	if number, ok := strings.CutSuffix(text, "%"); ok {
		percent, err := strconv.ParseFloat(number, 64)
		return threshold{percent, math.MaxInt64}, err == nil && percent >= 0 && percent < 100
	}
	q, err := resource.ParseQuantity(text)
	return threshold{100, q.Value()}, err == nil && q.Sign() >= 0
}

// amount applies a setting to the size of a file system. t is the default.
func (t threshold) amount(setting any, total int64) int64 {
	if given, ok := parseThreshold(setting); ok {
		t = given
	}
	return min(int64(float64(total)*t.percent/100), t.limit)
}

// Bytes returns how many bytes must stay available on a file system of the given size that has none of Docker's data.
func (d DiskPressure) Bytes(total int64) int64 { return defaultMinFree.amount(d.MinFree, total) }

// BytesWithImages is [DiskPressure.Bytes] for a file system that has, or may have, images or the layers of containers.
// It is never less.
func (d DiskPressure) BytesWithImages(total int64) int64 {
	return defaultMinFreeForImages.amount(d.MinFree, total)
}

// Inodes returns how many of a file system's inodes must stay free. It is 0 if the file system has no fixed number.
func (d DiskPressure) Inodes(total int64) int64 {
	return defaultMinFreeInodes.amount(d.MinFreeInodes, total)
}

func (d DiskPressure) validate(bad func(string, ...any)) {
	check := func(key string, setting any, example string) {
		if _, ok := parseThreshold(setting); !ok && setting != nil {
			bad("diskPressure.%s: %q must be a percentage below 100 or a quantity, such as %s: use 0%% for no check",
				key, fmt.Sprint(setting), example)
		}
	}
	check("minFree", d.MinFree, "10% or 20Gi")
	check("minFreeInodes", d.MinFreeInodes, "5% or 500k")
	if d.TransitionPeriod.Duration < 0 {
		bad("diskPressure.transitionPeriod: %s must not be negative", d.TransitionPeriod.Duration)
	}
}
