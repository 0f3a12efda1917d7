// Package cleanup removes the jobs, allocations and Variables of pods that no longer exist. It keeps them for a while if
// the API server seems to have lost its data.
package cleanup
