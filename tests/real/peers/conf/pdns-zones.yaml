# gateway.mesh.test resolves by country: Sweden to 127.0.0.11, Britain to 127.0.0.12, any other to 127.0.0.10.
domains:
- domain: mesh.test
  ttl: 30
  records:
    mesh.test:
    - soa: ns.mesh.test hostmaster.mesh.test 2026010101 7200 3600 86400 60
    - ns: ns.mesh.test
    ns.mesh.test:
    - a: 127.0.0.1
    se.geo.mesh.test: [ { a: 127.0.0.11 } ]
    gb.geo.mesh.test: [ { a: 127.0.0.12 } ]
    unknown.geo.mesh.test: [ { a: 127.0.0.10 } ]
  services:
    gateway.mesh.test: [ '%cc.geo.mesh.test', 'unknown.geo.mesh.test' ]
