// Package geo knows the countries' codes, and how long light needs to reach each country.
package geo

import (
	_ "embed"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"
)

// Point is a place on Earth, in degrees.
type Point struct{ Latitude, Longitude float64 }

// PointOf reads a latitude and a longitude.
func PointOf(coordinates []float64) (Point, error) {
	if len(coordinates) == 2 && math.Abs(coordinates[0]) <= 90 && math.Abs(coordinates[1]) <= 180 {
		return Point{coordinates[0], coordinates[1]}, nil
	}
	return Point{}, fmt.Errorf("want a latitude from -90 to 90 and a longitude from -180 to 180, got %.60s", fmt.Sprint(coordinates))
}

func (p Point) kmTo(q Point) float64 {
	const earthRadiusKm, radians = 6371, math.Pi / 180
	sinP, cosP := math.Sincos(p.Latitude * radians)
	sinQ, cosQ := math.Sincos(q.Latitude * radians)
	cosAngle := sinP*sinQ + cosP*cosQ*math.Cos((p.Longitude-q.Longitude)*radians)
	return earthRadiusKm * math.Acos(min(max(cosAngle, -1), 1))
}

type circle struct {
	centre   Point
	radiusKm float64
}

//go:embed countries.txt
var countriesText string

var countries = sync.OnceValue(func() map[string]circle {
	all := map[string]circle{}
	for line := range strings.Lines(countriesText) {
		var code string
		var c circle
		if _, err := fmt.Sscan(line, &code, &c.centre.Latitude, &c.centre.Longitude, &c.radiusKm); err == nil { // else a comment
			all[code] = c
		}
	}
	return all
})

// Country returns a country's code in capitals.
func Country(text string) (string, error) {
	code := strings.ToUpper(strings.TrimSpace(text))
	if _, ok := countries()[code]; !ok {
		return "", fmt.Errorf("want a country's code of ISO 3166-1, such as DE or GB, got %.40q", text)
	}
	return code, nil
}

// LeastRoundTrip returns how long light in a fibre needs from a point to a country and back, at the least.
// It returns 0 for a country that it doesn't know.
func LeastRoundTrip(from Point, country string) time.Duration {
	const perKm = 10 * time.Microsecond
	c, ok := countries()[country]
	if !ok {
		return 0
	}
	return time.Duration(max(from.kmTo(c.centre)-c.radiusKm, 0)) * perKm
}
