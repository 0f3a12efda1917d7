// Package heap measures the memory of a function. No other test may run meanwhile.
package heap

import (
	"runtime/metrics"
	"testing"
)

// AtMost fails the test if f allocates more than so many bytes, garbage included.
func AtMost(t testing.TB, bytes int, f func()) {
	t.Helper()
	const lag = 4 << 20 // Go counts small objects in batches
	before := allocated()
	f()
	if got := allocated() - before; got > uint64(bytes)+lag {
		t.Fatalf("allocated %d bytes, want at most %d", got, bytes)
	}
}

func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
