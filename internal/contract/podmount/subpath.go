package podmount

// SubPathFailure begins the runtime's error for a subPath. The words are the kubelet's (makeMounts in
// pkg/kubelet/kubelet_pods.go), which reports them as CreateContainerConfigError.
const SubPathFailure = "failed to prepare subPath for volumeMount"
