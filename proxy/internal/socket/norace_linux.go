//go:build !race && (amd64 || arm64)

package socket

func raceReceived(uintptr, []byte) {}
func raceSends(uintptr, []byte)    {}
