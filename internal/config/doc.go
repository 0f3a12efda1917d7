// Package config reads and validates the configuration file of `nomad-kubelet run`. It also sets the defaults. An
// unknown key is an error.
package config
