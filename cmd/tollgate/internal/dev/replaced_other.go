//go:build !unix

package dev

import "os"

func replaced(os.FileInfo) bool { return false }
