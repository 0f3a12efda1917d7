// Package fleet measures how workloads survive the loss and the drain of one of three Nomad clients.
package fleet
