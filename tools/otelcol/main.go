// Command otelcol is an OpenTelemetry Collector for tests. It has only the components that deploy/logs uses.
package main

import (
	"os"

	"github.com/open-telemetry/opentelemetry-collector-contrib/extension/storage/filestorage"
	"github.com/open-telemetry/opentelemetry-collector-contrib/processor/k8sattributesprocessor"
	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/filelogreceiver"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/confmap/provider/envprovider"
	"go.opentelemetry.io/collector/confmap/provider/fileprovider"
	"go.opentelemetry.io/collector/exporter/otlphttpexporter"
	"go.opentelemetry.io/collector/otelcol"
	"go.opentelemetry.io/collector/service/telemetry/otelconftelemetry"
)

func only[F component.Factory](f F) map[component.Type]F { return map[component.Type]F{f.Type(): f} }

func main() {
	s := otelcol.CollectorSettings{BuildInfo: component.NewDefaultBuildInfo()}
	s.ConfigProviderSettings.ResolverSettings.ProviderFactories = []confmap.ProviderFactory{
		fileprovider.NewFactory(), envprovider.NewFactory(),
	}
	s.Factories = func() (otelcol.Factories, error) {
		return otelcol.Factories{
			Receivers:  only(filelogreceiver.NewFactory()),
			Processors: only(k8sattributesprocessor.NewFactory()),
			Exporters:  only(otlphttpexporter.NewFactory()),
			Extensions: only(filestorage.NewFactory()),
			Telemetry:  otelconftelemetry.NewFactory(),
		}, nil
	}
	if otelcol.NewCommand(s).Execute() != nil {
		os.Exit(1)
	}
}
