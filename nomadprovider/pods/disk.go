package pods

import "time"

// evictionGrace replaces the grace period of a pod that is evicted to free disk space, as on a kubelet.
const evictionGrace = time.Second
