// Package dev contains the image of the development cluster.
package dev

import "embed"

// Dockerfile builds the image.
//
//go:embed Dockerfile
var Dockerfile string

// Scripts get the Debian packages of the demo VM, for the image and for a cluster without a container.
//
//go:embed *.sh
var Scripts embed.FS
