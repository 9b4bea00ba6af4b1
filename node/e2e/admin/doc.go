// Package admin tests the admin API on real clusters: imports and deploys, explanations, events and telemetry.
package admin
