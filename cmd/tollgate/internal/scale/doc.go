// Package scale has the benchmarks behind the docs' figures for many consumers. They run a real node, and need Linux.
package scale
