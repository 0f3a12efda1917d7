package translate

import "strings"

// VerdictKind is the kind of support for a field.
type VerdictKind string

// The kinds of support.
const (
	// Supported fields have the same meaning on Nomad as on a kubelet.
	Supported VerdictKind = "supported"
	// Approximated fields differ from a kubelet's behavior as Verdict.Text describes. If the difference can affect a
	// pod, the pod gets a [Note].
	Approximated VerdictKind = "approximated"
	// Rejected fields make the pod fail with a [RejectedError].
	Rejected VerdictKind = "rejected"
	// Scheduler fields are used before a pod is bound to the virtual node.
	Scheduler VerdictKind = "scheduler"
	// NotInJob fields are used by nomad-kubelet or the control plane, but not in the job.
	NotInJob VerdictKind = "not in job"
)

// Verdict describes the support for a field of PodSpec. It is only documentation.
type Verdict struct {
	Kind VerdictKind
	Text string
}

// VerdictFor returns the verdict for a field. path is the JSON path in PodSpec without indexes, such as
// containers.env.name. The verdicts for containers also apply to init containers and, unless they have their own, to
// ephemeral containers.
func VerdictFor(path string) (Verdict, bool) {
	if rest, ok := strings.CutPrefix(path, "initContainers."); ok {
		path = "containers." + rest
	}
	if v, ok := verdicts[path]; ok {
		return v, true
	}
	for at := path; ; {
		i := strings.LastIndexByte(at, '.')
		if i < 0 {
			if rest, ok := strings.CutPrefix(path, "ephemeralContainers."); ok {
				return VerdictFor("containers." + rest)
			}
			return Verdict{}, false
		}
		at = at[:i]
		if v, ok := verdicts[at+".*"]; ok {
			return v, true
		}
	}
}

const (
	textHost        = "if virtualNodes[].hostAccess allows it, rejected otherwise"
	textUnsupported = "is not supported"
	textProbe       = "is run by the agent; drivers other than docker and qemu support only exec probes"
	textWindows     = "Windows containers are not supported"
	textVolume      = "volumes of this type are not supported on Nomad"
	// textForbidden is for fields that the API server rejects.
	textForbidden = "Kubernetes does not allow it in ephemeral containers"
)

// verdicts contains the verdict for every field of PodSpec. A key that ends with ".*" applies to all fields below. This
// table only documents the fields and does not affect the translation. To reject a field, call b.reject in the code
// that translates the field.
var verdicts = map[string]Verdict{
	"activeDeadlineSeconds": {NotInJob, "the agent stops the containers after this time"},
	"affinity.*": {Scheduler,
		"chooses the node; annotation " + AnnotationConstraints + " chooses the Nomad client"},
	"automountServiceAccountToken": {NotInJob, "admission adds the volume"},
	"dnsConfig.nameservers":        {Approximated, "replace the client's name servers if dnsPolicy is Default"},
	"dnsConfig.options.name":       {Supported, "in Nomad's dns block"},
	"dnsConfig.options.value":      {Supported, "in Nomad's dns block"},
	"dnsConfig.searches":           {Supported, "in Nomad's dns block"},
	"dnsPolicy": {Approximated,
		"ClusterFirst requires virtualNodes[].clusterDNS, and the client's search domains are not added"},
	"enableServiceLinks":    {Supported, "with the kubelet's variables"},
	"hostAliases.hostnames": {Supported, "in /etc/hosts"},
	"hostAliases.ip":        {Supported, "in /etc/hosts"},
	"hostIPC":               {Supported, textHost},
	"hostNetwork":           {Supported, textHost},
	"hostPID":               {Supported, textHost},
	"hostUsers":             {Rejected, "false is rejected: Docker maps users for all containers or for none"},
	"hostname":              {Supported, "for the docker driver"},
	"hostnameOverride":      {Supported, "for the docker driver"},
	"imagePullSecrets.name": {Approximated,
		"the Nomad client reads the credentials from the job's Variable, and forgets them when it restarts " +
			"(Nomad issue 28237)"},
	"nodeName":                     {Scheduler, "is the name of the virtual node"},
	"nodeSelector":                 {Scheduler, "selects the virtual node by its labels"},
	"os.name":                      {Approximated, "windows is rejected"},
	"overhead":                     {Approximated, "is added to the first container"},
	"preemptionPolicy":             {Scheduler, "preemption in Nomad is configured in Nomad"},
	"priority":                     {Approximated, "is mapped to Nomad's priorities, 1 to 100, by its magnitude"},
	"priorityClassName":            {Scheduler, "admission sets priority from it"},
	"readinessGates.conditionType": {NotInJob, "is part of the pod's Ready condition"},
	"resourceClaims.*":             {Rejected, "dynamic resource allocation is not supported"},
	"resources.*":                  {Rejected, "pod-level resources are not supported"},
	"restartPolicy":                {Supported, "by Nomad's restart block and the runtime"},
	"runtimeClassName":             {Supported, "selects an entry of virtualNodes[].runtimes"},
	"schedulerName":                {Scheduler, "any scheduler can bind the pod"},
	"schedulingGates.name":         {Scheduler, "a pod with scheduling gates is not bound"},
	"serviceAccount":               {NotInJob, "is the old name of serviceAccountName"},
	"serviceAccountName":           {NotInJob, "tokens are requested for it"},
	"setHostnameAsFQDN":            {Supported, "for the docker driver"},
	"shareProcessNamespace":        {Supported, "requires a pod with its own network namespace"},
	"subdomain":                    {Supported, "in the pod's name in /etc/hosts"},
	"terminationGracePeriodSeconds": {Approximated,
		"is the kill timeout, which a Nomad client limits to its max_kill_timeout"},
	"tolerations.*":               {Scheduler, "tolerate the taints of the virtual node"},
	"topologySpreadConstraints.*": {Scheduler, "spread pods over nodes; a virtual node is one node"},
	"evictionResponders.*":        {NotInJob, "controllers use them"},
	"schedulingGroup.*":           {Approximated, "Nomad places each pod independently"},

	"containers.livenessProbe.grpc.mode":                 {Rejected, textAlpha},
	"containers.livenessProbe.httpGet.protocol":          {Rejected, textAlpha},
	"containers.readinessProbe.grpc.mode":                {Rejected, textAlpha},
	"containers.readinessProbe.httpGet.protocol":         {Rejected, textAlpha},
	"containers.startupProbe.grpc.mode":                  {Rejected, textAlpha},
	"containers.startupProbe.httpGet.protocol":           {Rejected, textAlpha},
	"containers.volumeMounts.bindMountOptions":           {Rejected, textAlpha},
	"volumes.configMap.defaultUser":                      {Rejected, textAlpha},
	"volumes.configMap.items.user":                       {Rejected, textAlpha},
	"volumes.downwardAPI.defaultUser":                    {Rejected, textAlpha},
	"volumes.downwardAPI.items.user":                     {Rejected, textAlpha},
	"volumes.emptyDir.mode":                              {Rejected, textAlpha},
	"volumes.projected.defaultUser":                      {Rejected, textAlpha},
	"volumes.projected.sources.serviceAccountToken.user": {Rejected, textAlpha},
	"volumes.secret.defaultUser":                         {Rejected, textAlpha},
	"volumes.secret.items.user":                          {Rejected, textAlpha},

	"ephemeralContainers.image": {Supported,
		"for the docker driver; the container is a separate job on the pod's client and needs a container that " +
			"has started"},
	"ephemeralContainers.lifecycle.*":     {NotInJob, textForbidden},
	"ephemeralContainers.livenessProbe.*": {NotInJob, textForbidden},
	"ephemeralContainers.name": {Approximated,
		"is rejected if the container has projected values and the path of their Nomad Variable would be too " +
			"long"},
	"ephemeralContainers.ports.*":              {NotInJob, textForbidden},
	"ephemeralContainers.readinessProbe.*":     {NotInJob, textForbidden},
	"ephemeralContainers.resizePolicy.*":       {NotInJob, textForbidden},
	"ephemeralContainers.resources.*":          {NotInJob, textForbidden},
	"ephemeralContainers.restartPolicy":        {NotInJob, textForbidden},
	"ephemeralContainers.restartPolicyRules.*": {NotInJob, textForbidden},
	"ephemeralContainers.startupProbe.*":       {NotInJob, textForbidden},
	"ephemeralContainers.targetContainerName": {Approximated,
		"the container sees the target's processes, and ends when the target restarts"},
	"ephemeralContainers.volumeMounts.subPath":     {NotInJob, textForbidden},
	"ephemeralContainers.volumeMounts.subPathExpr": {NotInJob, textForbidden},

	"securityContext.appArmorProfile.localhostProfile": {Supported, textHost},
	"securityContext.appArmorProfile.type":             {Supported, "other types than RuntimeDefault: " + textHost},
	"securityContext.fsGroup": {Approximated,
		"is applied to processes and volumes, but not to the files in the volumes of claims"},
	"securityContext.fsGroupChangePolicy":             {Approximated, "files in volumes are never changed"},
	"securityContext.runAsGroup":                      {Supported, "also with the image's user"},
	"securityContext.runAsNonRoot":                    {Supported, "the runtime checks the image's user"},
	"securityContext.runAsUser":                       {Supported, "is the task's user"},
	"securityContext.seLinuxChangePolicy":             {Approximated, "volumes are not relabelled"},
	"securityContext.seLinuxOptions.*":                {Supported, textHost},
	"securityContext.seccompProfile.localhostProfile": {Supported, textHost + "; the profile is read on the Nomad client"},
	"securityContext.seccompProfile.type": {Approximated,
		"the default is Docker's profile instead of Unconfined; other types than RuntimeDefault: " + textHost},
	"securityContext.supplementalGroups": {Supported, "are Docker's additional groups"},
	"securityContext.supplementalGroupsPolicy": {Approximated,
		"Strict is rejected: Docker always adds the image's groups"},
	"securityContext.sysctls.name":     {Supported, "sysctls that are not safe: " + textHost},
	"securityContext.sysctls.value":    {Supported, ""},
	"securityContext.windowsOptions.*": {Rejected, textWindows},

	"containers.args":    {Supported, "$(NAME) is expanded; a VM runs the command in the guest as root, and ends with it"},
	"containers.command": {Supported, "$(NAME) is expanded; a VM runs the command in the guest as root, and ends with it"},

	"containers.env.name": {Approximated,
		"drivers other than docker and qemu support only letters, digits, '_', '.' and '/'"},
	"containers.env.value":                              {Supported, "$(NAME) is expanded"},
	"containers.env.valueFrom.configMapKeyRef.key":      {Supported, "in the job's Variable"},
	"containers.env.valueFrom.configMapKeyRef.name":     {Supported, "in the job's Variable"},
	"containers.env.valueFrom.configMapKeyRef.optional": {Supported, ""},
	"containers.env.valueFrom.fieldRef.apiVersion":      {Supported, "only v1 exists"},
	"containers.env.valueFrom.fieldRef.fieldPath": {Approximated,
		"the value at the time when the pod was created; podIPs and hostIPs contain only the IPv4 address"},
	"containers.env.valueFrom.fileKeyRef.*": {Rejected, textUnsupported},
	"containers.env.valueFrom.resourceFieldRef.*": {Approximated,
		"the reserved resources if the container has no limit"},
	"containers.env.valueFrom.secretKeyRef.key":      {Supported, "in the job's Variable"},
	"containers.env.valueFrom.secretKeyRef.name":     {Supported, "in the job's Variable"},
	"containers.env.valueFrom.secretKeyRef.optional": {Supported, ""},
	"containers.envFrom.configMapRef.name":           {Approximated, "the keys at the time when the pod was created"},
	"containers.envFrom.configMapRef.optional":       {Supported, ""},
	"containers.envFrom.prefix":                      {Supported, ""},
	"containers.envFrom.secretRef.name":              {Approximated, "the keys at the time when the pod was created"},
	"containers.envFrom.secretRef.optional":          {Supported, ""},

	"containers.image": {Supported, "for a VM, a disk image or a container image that contains one"},
	"containers.imagePullPolicy": {Approximated,
		"Never still pulls an image that the client does not have; the tag latest is always pulled"},
	"containers.name": {Supported,
		"is the name of the task, except that \"alloc\" becomes \"alloc-\""},
	"containers.restartPolicy":            {Supported, "by Nomad's restart block and the runtime"},
	"containers.restartPolicyRules.*":     {Approximated, "by the runtime; action RestartAllContainers is rejected"},
	"containers.stdin":                    {Supported, ""},
	"containers.stdinOnce":                {Supported, ""},
	"containers.terminationMessagePath":   {Supported, "for a VM, of its command"},
	"containers.terminationMessagePolicy": {NotInJob, "nomad-kubelet reads the message from the file or the log"},
	"containers.tty":                      {Supported, ""},
	"containers.workingDir":               {Supported, "for a VM, of its command"},

	"containers.lifecycle.postStart.exec.*":        {Supported, ""},
	"containers.lifecycle.postStart.httpGet.*":     {Supported, ""},
	"containers.lifecycle.postStart.sleep.seconds": {Supported, ""},
	"containers.lifecycle.postStart.tcpSocket.*":   {Approximated, "is not run, as on a kubelet"},
	"containers.lifecycle.preStop.exec.*":          {Supported, ""},
	"containers.lifecycle.preStop.httpGet.*":       {Supported, ""},
	"containers.lifecycle.preStop.sleep.seconds":   {Supported, ""},
	"containers.lifecycle.preStop.tcpSocket.*":     {Approximated, "is not run, as on a kubelet"},
	"containers.lifecycle.stopSignal":              {Supported, "is the kill signal of the task"},
	"containers.livenessProbe.*":                   {Approximated, textProbe},
	"containers.readinessProbe.*":                  {Approximated, textProbe},
	"containers.startupProbe.*":                    {Approximated, textProbe},

	"containers.ports.containerPort": {Supported,
		"is reached at the pod's address; for a VM, it is forwarded to the guest"},
	"containers.ports.hostIP":   {Rejected, "Nomad reserves a port on all addresses of the client"},
	"containers.ports.hostPort": {Approximated, "TCP and UDP together; " + textHost},
	"containers.ports.name":     {NotInJob, "is a name for Services and probes"},
	"containers.ports.protocol": {Approximated, "SCTP with hostPort is rejected"},

	"containers.resizePolicy.*":     {Approximated, "resources are not resized in place"},
	"containers.resources.claims.*": {Rejected, "dynamic resource allocation is not supported"},
	"containers.resources.limits": {Approximated,
		"cpu is enforced only if it equals the request; memory is reserved in full if Nomad's memory " +
			"oversubscription is off; ephemeral-storage is not enforced; extended resources are Nomad devices; huge " +
			"pages are rejected"},
	"containers.resources.requests": {Approximated, "cpu is converted to MHz; memory is rounded up to MiB, at least 10"},

	"containers.securityContext.allowPrivilegeEscalation": {Supported, "false sets no-new-privileges"},
	"containers.securityContext.appArmorProfile.*":        {Supported, "other types than RuntimeDefault: " + textHost},
	"containers.securityContext.capabilities.add": {Supported,
		"capabilities that are not in Docker's default set: " + textHost},
	"containers.securityContext.capabilities.drop":      {Supported, ""},
	"containers.securityContext.privileged":             {Supported, textHost},
	"containers.securityContext.procMount":              {Rejected, "only Default is supported"},
	"containers.securityContext.readOnlyRootFilesystem": {Supported, ""},
	"containers.securityContext.runAsGroup":             {Supported, "also with the image's user"},
	"containers.securityContext.runAsNonRoot":           {Supported, "the runtime checks the image's user"},
	"containers.securityContext.runAsUser":              {Supported, "is the task's user"},
	"containers.securityContext.seLinuxOptions.*":       {Supported, textHost},
	"containers.securityContext.seccompProfile.*": {Approximated,
		"the default is Docker's profile instead of Unconfined; other types than RuntimeDefault: " + textHost},
	"containers.securityContext.windowsOptions.*": {Rejected, textWindows},

	"containers.volumeDevices.*":                {Rejected, "block devices are not supported"},
	"containers.volumeMounts.mountPath":         {Supported, "except for /"},
	"containers.volumeMounts.mountPropagation":  {Supported, "Bidirectional requires a privileged container"},
	"containers.volumeMounts.name":              {Supported, ""},
	"containers.volumeMounts.readOnly":          {Supported, ""},
	"containers.volumeMounts.recursiveReadOnly": {Approximated, "Enabled is rejected; IfPossible has no effect"},
	"containers.volumeMounts.subPath": {Supported,
		"missing directories get the mode and the owner of the volume"},
	"containers.volumeMounts.subPathExpr": {Approximated, "is rejected if it refers to Secrets or ConfigMaps"},

	"volumes.name":                                  {Supported, ""},
	"volumes.configMap.defaultMode":                 {Supported, ""},
	"volumes.configMap.items.key":                   {Supported, ""},
	"volumes.configMap.items.mode":                  {Supported, ""},
	"volumes.configMap.items.path":                  {Supported, ""},
	"volumes.configMap.name":                        {Supported, ""},
	"volumes.configMap.optional":                    {Supported, ""},
	"volumes.downwardAPI.defaultMode":               {Supported, ""},
	"volumes.downwardAPI.items.fieldRef.apiVersion": {Supported, "only v1 exists"},
	"volumes.downwardAPI.items.fieldRef.fieldPath":  {Supported, "changes of labels and annotations update the file"},
	"volumes.downwardAPI.items.mode":                {Supported, ""},
	"volumes.downwardAPI.items.path":                {Supported, ""},
	"volumes.downwardAPI.items.resourceFieldRef.*": {Approximated,
		"the reserved resources if the container has no limit"},
	"volumes.emptyDir.medium": {Approximated,
		"for Memory, the containers of a pod on the client's network do not share the volume; for a VM, it uses " +
			"the guest's memory"},
	"volumes.emptyDir.sizeLimit": {Approximated, "is enforced only for Memory and for VMs"},
	"volumes.ephemeral.*":        {Approximated, "see volumes.persistentVolumeClaim"},
	"volumes.hostPath.path":      {Supported, "if virtualNodes[].hostAccess.hostPaths allows it, rejected otherwise"},
	"volumes.hostPath.type": {Approximated,
		"FileOrCreate does not create files; for other types only the existence is checked"},
	"volumes.persistentVolumeClaim.claimName": {Approximated,
		"PersistentVolumes of CSI driver " + CSIDriverHostVolume + " are directories on a Nomad client; those " +
			"of " + CSIDriverNomad + " are volumes of Nomad's CSI plugins (not tested); types local and hostPath " +
			"are treated as volumes.hostPath; other types are rejected; for a VM, the volume is a disk"},
	"volumes.persistentVolumeClaim.readOnly":                 {Supported, ""},
	"volumes.projected.defaultMode":                          {Supported, ""},
	"volumes.projected.sources.clusterTrustBundle.*":         {Rejected, textUnsupported},
	"volumes.projected.sources.configMap.*":                  {Approximated, "see volumes.configMap"},
	"volumes.projected.sources.downwardAPI.*":                {Approximated, "see volumes.downwardAPI"},
	"volumes.projected.sources.podCertificate.*":             {Rejected, textUnsupported},
	"volumes.projected.sources.secret.*":                     {Approximated, "see volumes.secret"},
	"volumes.projected.sources.serviceAccountToken.audience": {Supported, ""},
	"volumes.projected.sources.serviceAccountToken.expirationSeconds": {Supported,
		"the token is renewed before it expires"},
	"volumes.projected.sources.serviceAccountToken.path": {Supported, ""},
	"volumes.secret.defaultMode":                         {Supported, ""},
	"volumes.secret.items.key":                           {Supported, ""},
	"volumes.secret.items.mode":                          {Supported, ""},
	"volumes.secret.items.path":                          {Supported, ""},
	"volumes.secret.optional":                            {Supported, ""},
	"volumes.secret.secretName":                          {Supported, ""},

	"volumes.csi.*":                  {Rejected, textUnsupported},
	"volumes.image.*":                {Rejected, textUnsupported},
	"volumes.nfs.*":                  {Rejected, textUnsupported},
	"volumes.gitRepo.*":              {Rejected, "was removed from Kubernetes"},
	"volumes.awsElasticBlockStore.*": {Rejected, textVolume},
	"volumes.azureDisk.*":            {Rejected, textVolume},
	"volumes.azureFile.*":            {Rejected, textVolume},
	"volumes.cephfs.*":               {Rejected, textVolume},
	"volumes.cinder.*":               {Rejected, textVolume},
	"volumes.fc.*":                   {Rejected, textVolume},
	"volumes.flexVolume.*":           {Rejected, textVolume},
	"volumes.flocker.*":              {Rejected, textVolume},
	"volumes.gcePersistentDisk.*":    {Rejected, textVolume},
	"volumes.glusterfs.*":            {Rejected, textVolume},
	"volumes.iscsi.*":                {Rejected, textVolume},
	"volumes.photonPersistentDisk.*": {Rejected, textVolume},
	"volumes.portworxVolume.*":       {Rejected, textVolume},
	"volumes.quobyte.*":              {Rejected, textVolume},
	"volumes.rbd.*":                  {Rejected, textVolume},
	"volumes.scaleIO.*":              {Rejected, textVolume},
	"volumes.storageos.*":            {Rejected, textVolume},
	"volumes.vsphereVolume.*":        {Rejected, textVolume},
}
