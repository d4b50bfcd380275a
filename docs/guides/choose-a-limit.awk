# Prints six hours of an access log in Envoy's default format, with 200 clients and a scraper.
function request(second, client) {
  printf "[2026-05-04T%02d:%02d:%02d.250Z] \"GET /api/items HTTP/1.1\" 200 - 0 512 12 11 ", 8 + second / 3600, second / 60 % 60, second % 60
  printf "\"%s\" \"curl/8.5.0\" \"-\" \"shop.example.com\" \"10.0.0.5:8080\"\n", client
}
BEGIN {
  for (second = 0; second < 6 * 3600; second++) {
    for (n = 1; n <= 200; n++)
      if ((second + 37 * n) % (15 + 10 * n) == 0) request(second, "192.0.2." n)
    if (second >= 9000 && second < 10800 && second % 2 == 0) request(second, "203.0.113.9")
  }
}
