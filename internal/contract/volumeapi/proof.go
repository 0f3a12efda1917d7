package volumeapi

// A Proof describes the PersistentVolume for which a leader wants to erase a volume. It is stored for a client that is
// gone, so its fields never change.
type Proof struct {
	// Label is the one that this PersistentVolume would give to the volume.
	Label
	// Made is true if nomad-kubelet has created the object, and BoundHere if the UID of its claim is from no backup.
	Made      bool `json:"made,omitempty"`
	BoundHere bool `json:"boundHere,omitempty"`
}

// A Refusal is why a volume is not that of a PersistentVolume. A retry does not change that.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Foreign returns a [Refusal] if a volume with the label has belongs to another cluster than l.
func (l Label) Foreign(has Label) error {
	switch {
	case has.Cluster != "" && has.Cluster != l.Cluster:
		return Refusal("the volume belongs to the cluster with the ID " + has.Cluster)
	case has.Kubernetes != "" && l.Kubernetes != "" && has.Kubernetes != l.Kubernetes:
		return Refusal("the volume belongs to an earlier or a second cluster with the same ID")
	}
	return nil
}

// Check returns a [Refusal] unless a volume with the label has is that of the PersistentVolume and of its claim.
func (p Proof) Check(has Label) error {
	if err := p.Foreign(has); err != nil {
		return err
	}
	sameClaim, sameObject := has.UID == p.UID, has.PersistentVolume == p.PersistentVolume
	switch {
	case has.UID == "" && p.Made: // it is new, has just moved, or is from a release without labels
	case sameClaim && sameObject:
	case p.BoundHere && (sameClaim || sameObject): // the label lags behind, or is from an earlier release
	default:
		return Refusal("the PersistentVolume is a restored copy, and has never had the volume")
	}
	return nil
}
