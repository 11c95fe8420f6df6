package records

// Values of package leat that the tests depend on.
const (
	bufferBytesMin = 64 << 10 // the smallest value of WithBufferBytes
)
