package volumestore

import "testing"

// A sized volume takes its space at once, so it must not take the client into disk pressure.
func TestVolumesLeaveTheReserve(t *testing.T) {
	const size, reserve = 1000 << 30, 150 << 30
	SetReserve(reserve)
	defer SetReserve(0)
	if got := keepFree(size); got <= reserve {
		t.Errorf("only %d GiB stay free", got>>30)
	}
}
