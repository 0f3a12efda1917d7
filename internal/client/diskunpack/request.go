package diskunpack

// A Request is what a pod adds to the name of its image.
type Request struct {
	Disk DiskSize
	// Events, if set, gets the progress of the steps.
	Events func(reason, message string)
}
