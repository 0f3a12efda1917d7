package stats

import "time"

const (
	// If a container is younger than maxInitialAge, one measurement is enough to report its CPU rate. The rate is then
	// the average since the container's start. An older container needs two measurements.
	maxInitialAge = time.Minute
	// minCPU is the lowest CPU time that a meter reports, in nanoseconds. It is not zero, because metrics-server
	// treats zero as unknown (checkContainerMetrics in metrics-server's pkg/scraper/client/resource/decode.go).
	minCPU = uint64(time.Millisecond)
)

// reading is the value of a CPU counter at one time.
type reading struct {
	at      time.Time
	counter string // ID of the counter; the ID changes when the counter resets to zero
	ns      uint64
}

// meter adds up the CPU time of a container or machine. Its total never decreases, even if the measured counter resets.
type meter struct {
	total uint64 // nanoseconds
	last  reading
	// cores is the CPU usage at the last reading, in cores. It is nil if unknown.
	cores *float64
}

// add updates the meter's total and rate with a reading. It ignores a reading that is not newer than the last one.
//
// `start` is the container's start time, or zero if the meter measures a whole Nomad client. If `start` is zero, the
// total omits the CPU time before the first reading.
func (m *meter) add(r reading, start time.Time) {
	first, previous := m.last.at.IsZero(), m.total
	switch {
	case !first && !r.at.After(m.last.at):
		return
	case first && start.IsZero():
		m.total = minCPU // do not count the CPU time before the first reading
	case first:
		m.total = max(minCPU, r.ns)
	case r.counter == m.last.counter && r.ns >= m.last.ns:
		m.total += r.ns - m.last.ns
	default: // a new counter, which started at zero
		m.total += r.ns
	}
	switch age := r.at.Sub(start); {
	case !first:
		m.cores = new(float64(m.total-previous) / float64(r.at.Sub(m.last.at)))
	case !start.IsZero() && age > 0 && age < maxInitialAge:
		m.cores = new(float64(m.total) / float64(age))
	}
	m.last = r
}
