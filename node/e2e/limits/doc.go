// Package limits tests that real clusters enforce and report quotas, token buckets and budgets exactly.
package limits
