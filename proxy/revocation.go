package proxy

// guardUpload makes a request body of unknown length, such as a gRPC client stream, end when its credential is revoked.
func (e *exchange) guardUpload() {
	if e.upload != nil && e.Upstream.Length < 0 {
		e.upload.Guard(e.Credential())
	}
}

// guardResponse does the same for an upgraded connection or a response of unknown length. A body of known length is
// allowed to finish, like any other request that has been admitted.
func (e *exchange) guardResponse() {
	switch resp := &e.Response; {
	case e.Consumer == nil:
	case resp.Switched != nil:
		e.sending.Credential = e.Credential()
	case resp.Coming != nil && resp.Coming.Length() < 0:
		resp.Coming.Guard(e.Credential())
	}
}
