package access

import (
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"strings"
	"unicode/utf8"
)

// attributeNames maps OIDs to their RFC 2253 names. Other attributes are written as OIDs.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O", "2.5.4.11": "OU",
	"0.9.2342.19200300.100.1.25": "DC", "0.9.2342.19200300.100.1.1": "UID",
}

// attribute is a component of a subject. Its value may have any type.
type attribute struct {
	Type  asn1.ObjectIdentifier
	Value asn1.RawValue
}

// attributeSET has the name suffix that makes package asn1 decode it as a SET.
type attributeSET []attribute

// SubjectName formats a certificate's RawSubject as Kafka brokers do, in Java's RFC 2253 form with
// the last component first, such as "CN=alice,O=example". ACLs refer to users in this form, which
// differs from that of pkix.Name.
func SubjectName(raw []byte) (string, error) {
	var parts []attributeSET
	if rest, err := asn1.Unmarshal(raw, &parts); err != nil || len(rest) > 0 {
		return "", errors.New("malformed certificate subject")
	}
	var name strings.Builder
	for i := len(parts) - 1; i >= 0; i-- {
		for j, a := range parts[i] {
			switch {
			case j > 0:
				name.WriteByte('+')
			case i < len(parts)-1:
				name.WriteByte(',')
			}
			a.write(&name)
		}
	}
	return name.String(), nil
}

func (a *attribute) write(to *strings.Builder) {
	oid := a.Type.String()
	known := attributeNames[oid]
	if known == "" || !a.isText() || !utf8.Valid(a.Value.Bytes) {
		if known == "" {
			known = oid
		}
		to.WriteString(known + "=#" + hex.EncodeToString(a.Value.FullBytes))
		return
	}
	to.WriteString(known + "=" + escapeValue(string(a.Value.Bytes)))
}

// isText reports whether Java reads the value's type as text, which it always decodes as UTF-8. The
// caller hex-encodes invalid UTF-8, because Java's replacement characters would map distinct
// subjects to the same name.
func (a *attribute) isText() bool {
	if a.Value.Class != asn1.ClassUniversal {
		return false
	}
	switch a.Value.Tag {
	case asn1.TagUTF8String, asn1.TagPrintableString, asn1.TagT61String, asn1.TagIA5String, asn1.TagGeneralString, asn1.TagBMPString:
		return true
	}
	return false
}

func escapeValue(s string) string {
	const blank = " \r"
	end := len(strings.TrimRight(s, blank))
	begun := false
	var out strings.Builder
	for i, r := range s {
		begun = begun || !strings.ContainsRune(blank, r)
		switch {
		case r == 0:
			out.WriteString(`\00`)
			continue
		case strings.ContainsRune(`,=+<>#;"\`, r), !begun || i >= end:
			out.WriteByte('\\')
		}
		out.WriteRune(r)
	}
	return out.String()
}
