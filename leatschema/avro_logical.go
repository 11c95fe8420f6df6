package leatschema

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"strings"
	"time"
)

const (
	// decimalBytesMax bounds the conversion to digits, which takes more than linear time.
	decimalBytesMax = 64 << 10
	// A decimal whose scale is above plainScaleMax, or negative, is written with an exponent.
	plainScaleMax = 1000
	// RFC 3339 has the years 1 to 9999, which are the seconds [unixSecondsMin, unixSecondsEnd).
	unixSecondsMin = -62135596800
	unixSecondsEnd = 253402300800
	secondsPerDay  = 24 * 60 * 60
)

// logicalType is the annotation of an Avro scalar. The zero value is none.
type logicalType struct {
	Name             string
	Precision, Scale any // as written, which may be invalid
}

// apply converts a value of the underlying Avro type. As the specification demands, it ignores an annotation that is
// unknown or is not for that type.
func (l logicalType) apply(underlying string, v any) any {
	switch v := v.(type) {
	case int32:
		switch l.Name {
		case "date":
			return instant(int64(v), int64(v)*secondsPerDay, 0, l.Name, time.DateOnly)
		case "time-millis":
			return timeOfDay(int64(v), time.Millisecond, l.Name)
		}
	case int64:
		return l.applyToLong(v)
	case []byte:
		switch fixed := underlying == "fixed"; {
		case l.Name == "decimal":
			return l.decimal(v, fixed)
		case l.Name == "big-decimal" && !fixed:
			return bigDecimal(v)
		case l.Name == "uuid" && fixed && len(v) == 16:
			return fmt.Sprintf("%x-%x-%x-%x-%x", v[:4], v[4:6], v[6:8], v[8:10], v[10:])
		case l.Name == "duration" && fixed && len(v) == 12:
			at := binary.LittleEndian.Uint32
			return map[string]uint32{"months": at(v), "days": at(v[4:]), "milliseconds": at(v[8:])}
		}
	}
	return v
}

func (l logicalType) applyToLong(v int64) any {
	if l.Name == "time-micros" {
		return timeOfDay(v, time.Microsecond, l.Name)
	}
	name, local := strings.CutPrefix(l.Name, "local-")
	var t time.Time
	switch name {
	case "timestamp-millis":
		t = time.UnixMilli(v)
	case "timestamp-micros":
		t = time.UnixMicro(v)
	case "timestamp-nanos":
		t = time.Unix(0, v)
	default:
		return v
	}
	layout := time.RFC3339Nano
	if local {
		layout = "2006-01-02T15:04:05.999999999"
	}
	return instant(v, t.Unix(), t.Nanosecond(), l.Name, layout)
}

func instant(stored, seconds int64, nanos int, name, layout string) any {
	if seconds < unixSecondsMin || seconds >= unixSecondsEnd {
		return raw{stored, name + " is out of range"}
	}
	return time.Unix(seconds, int64(nanos)).UTC().Format(layout)
}

func timeOfDay(stored int64, unit time.Duration, name string) any {
	if stored < 0 || stored >= int64(24*time.Hour/unit) {
		return raw{stored, name + " is out of range"}
	}
	return time.Time{}.Add(time.Duration(stored) * unit).Format("15:04:05.999999")
}

// decimal marks the bytes of an invalid type instead of only ignoring it, because base64 can look like a number.
func (l logicalType) decimal(b []byte, fixed bool) any {
	precision, _ := l.Precision.(float64)
	scale, ok := l.Scale.(float64)
	precisionMax := float64(math.MaxInt32)
	if fixed {
		precisionMax = math.Log10(2) * float64(8*len(b)-1)
	}
	if !ok && l.Scale != nil || precision != math.Trunc(precision) || scale != math.Trunc(scale) ||
		precision < 1 || precision > precisionMax || scale < 0 || scale > precision {
		return raw{b, "decimal has an invalid precision or scale"}
	}
	return decimalNumber(b, b, int64(scale))
}

// bigDecimal converts the Avro bytes of an unscaled value, which are followed by an Avro int with the scale.
func bigDecimal(b []byte) any {
	if size, n := binary.Varint(b); n > 0 && size >= 0 && size < int64(len(b)-n) {
		unscaled, rest := b[n:][:size], b[n:][size:]
		if scale, n := binary.Varint(rest); n == len(rest) && scale == int64(int32(scale)) {
			return decimalNumber(b, unscaled, scale)
		}
	}
	return raw{b, "big-decimal is malformed"}
}

// decimalNumber returns unscaled, which is in big-endian two's complement, divided by 10 to the power of scale.
func decimalNumber(stored, unscaled []byte, scale int64) any {
	if len(unscaled) == 0 || len(unscaled) > decimalBytesMax {
		return raw{stored, fmt.Sprintf("decimal has %d bytes", len(unscaled))}
	}
	n, sign := new(big.Int).SetBytes(unscaled), ""
	if unscaled[0] >= 0x80 {
		n.Sub(new(big.Int).Lsh(big.NewInt(1), uint(8*len(unscaled))), n)
		sign = "-"
	}
	digits := n.String()
	switch {
	case scale < 0 || scale > plainScaleMax:
		digits += fmt.Sprint("e", -scale)
	case scale > 0:
		digits = strings.Repeat("0", max(0, int(scale)+1-len(digits))) + digits
		point := len(digits) - int(scale)
		digits = digits[:point] + "." + digits[point:]
	}
	return json.Number(sign + digits)
}
