package config

import (
	"cmp"
	"errors"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/json"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/wrongtype"
)

// File is the content of a program's configuration file.
type File[T any] interface {
	*T
	// Complete sets the defaults.
	Complete()
	// Validate returns an error that names the keys of wrong settings.
	Validate() error
}

// Load reads a configuration file, sets the defaults, and validates the result. An error names the invalid key.
func Load[T any, F File[T]](file string) (F, error) {
	data, err := textfile.Read(file)
	if err != nil {
		return nil, fmt.Errorf("read configuration: %w", err)
	}
	c := F(new(T))
	err = Decode(data, c)
	if err == nil {
		c.Complete()
		err = c.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("configuration %s: %w", file, err)
	}
	return c, nil
}

// Decode decodes YAML or JSON as Kubernetes decodes its configuration files: keys are
// case-sensitive, and an unknown or repeated key is an error. Only the first document counts; see [FileWarnings].
func Decode(data []byte, into any) error {
	raw, err := strictJSON(data)
	if err != nil {
		return err
	}
	strict, err := json.UnmarshalStrict(raw, into)
	if err != nil {
		err = cmp.Or(wrongtype.Explain(raw, into, false), err)
	}
	return errors.Join(append(strict, err)...)
}

// SetDefault sets the field to value if the field has its zero value.
func SetDefault[T comparable](field *T, value T) { *field = cmp.Or(*field, value) }

// Nomad is the configuration section for connecting to Nomad. Defaults come from Nomad's environment variables
// (NOMAD_ADDR, NOMAD_TOKEN, NOMAD_REGION, NOMAD_CACERT, ...).
type Nomad struct {
	// Address is the URL of Nomad's API. Default: $NOMAD_ADDR.
	Address string `json:"address,omitempty"`
	// Region is the Nomad region. Default: $NOMAD_REGION, then the region of the server.
	Region string `json:"region,omitempty"`
	// TokenFile contains the ACL token. Default: the token in $NOMAD_TOKEN.
	TokenFile string `json:"tokenFile,omitempty"`
	// CAFile is the CA of Nomad's certificates. Default: $NOMAD_CACERT.
	CAFile string `json:"caFile,omitempty"`
	// CertFile is the client certificate for mTLS. Default: $NOMAD_CLIENT_CERT.
	CertFile string `json:"certFile,omitempty"`
	// KeyFile is the key of the client certificate. Default: $NOMAD_CLIENT_KEY.
	KeyFile string `json:"keyFile,omitempty"`
	// TLSServerName is the expected name in Nomad's certificate. Default: $NOMAD_TLS_SERVER_NAME.
	TLSServerName string `json:"tlsServerName,omitempty"`
}

// LeaderElection has the settings of the Lease that the leader holds.
type LeaderElection struct {
	// Disabled turns the election off. You must then make sure that only one replica runs at a time, even during a
	// rolling update.
	Disabled bool `json:"disabled,omitempty"`
	// Namespace is the namespace of the Lease.
	Namespace string `json:"namespace,omitempty"`
	// Name is the name of the Lease.
	Name string `json:"name,omitempty"`
	// LeaseDuration is how long the other replicas wait before they replace a leader that does not renew its Lease.
	LeaseDuration metav1.Duration `json:"leaseDuration,omitempty"`
}

// Consul is the configuration section for connecting to Consul. Defaults come from Consul's environment variables
// (CONSUL_HTTP_ADDR, ...).
type Consul struct {
	Address   string `json:"address,omitempty"`
	TokenFile string `json:"tokenFile,omitempty"`
	CAFile    string `json:"caFile,omitempty"`
	CertFile  string `json:"certFile,omitempty"`
	KeyFile   string `json:"keyFile,omitempty"`
}

// OptionalNomad has the settings of the connection to Nomad, for programs that also work without Nomad.
type OptionalNomad struct {
	// Disabled means that the program does not use Nomad. A netbridge agent then cannot clean up leaked pod addresses.
	Disabled bool `json:"disabled,omitempty"`
	Nomad
}

// Kubernetes is the configuration section for connecting to the API server.
type Kubernetes struct {
	// Kubeconfig is the path of a kubeconfig file. Default: $KUBECONFIG, then the in-cluster service account.
	Kubeconfig string `json:"kubeconfig,omitempty"`
	// RecordsNamespace makes netbridge keep its records in the ConfigMaps of this namespace. It then uses no Consul.
	RecordsNamespace string `json:"recordsNamespace,omitempty"`
}

// HasRecords reports whether netbridge keeps its records in Kubernetes.
func (k Kubernetes) HasRecords() bool { return k.RecordsNamespace != "" }

// StoreName returns "Kubernetes" or "Consul", for messages about netbridge's records.
func (k Kubernetes) StoreName() string {
	if k.HasRecords() {
		return "Kubernetes"
	}
	return "Consul"
}

// CheckStore returns an error if netbridge's configuration names both stores, or no valid namespace.
func (k Kubernetes) CheckStore(consul Consul) error {
	switch {
	case !k.HasRecords():
	case consul != Consul{}:
		return errors.New("consul and kubernetes.recordsNamespace: the records have one store: remove one of them")
	case len(validation.IsDNS1123Label(k.RecordsNamespace)) > 0:
		return fmt.Errorf("kubernetes.recordsNamespace: %q is not the name of a namespace", k.RecordsNamespace)
	}
	return nil
}
