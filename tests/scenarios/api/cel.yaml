# The documented Kubernetes CEL libraries, function by function. `true` lists expressions that evaluate to true,
# `errors` those that fail with their error, and `refused` those that do not compile with the error's first line.
# `self` is {a: 1, x: [1, 2, 3], s: hello, m: {k: 1}, t: "2020-01-31T12:30:45.678Z", f: 1.5, none: null}.
"true":
  arithmetic and comparison:
    - self.a + 1 == 2 && self.a - 3 == -2 && 7 / -2 == -3 && -7 % 3 == -1
    - 3u + 2u == 5u && 1.0 / 4.0 == 0.25
    - self.a < 1.5 && 2 > self.f && 'a' < 'b' && b'a' < b'b' && false < true
    - self.x == [1, 2, 3] && {'a':1} == {'a':1} && self.m != {'k':2}
    - dyn(1) == 1.0 && dyn(1u) == 1 && dyn(true) != 1
    - "'é'.size() == 1 && bytes('é').size() == 2"
  conversions:
    - int('-12') == -12 && int(3.9) == 3 && uint(3) == 3u && double('1.5') == 1.5
    - string(1.0) == '1' && string(1.5) == '1.5' && string(3.5e22) == '3.5e+22' && string(true) == 'true'
    - string(b'abc') == 'abc' && bytes('abc') == b'abc' && bool('true') && type(1) == int && type(self.m) == map
  macros:
    - self.x.all(v, v > 0) && self.x.exists(v, v == 2) && self.x.exists_one(v, v == 2)
    - self.x.map(v, v * 2) == [2, 4, 6] && self.x.map(v, v > 1, v * 2) == [4, 6] && self.x.filter(v, v > 1) == [2, 3]
    - has(self.a) && !has(self.b) && has(self.none)
    - self.m.all(k, k == 'k') && self.m.map(k, self.m[k]) == [1]
    - true || self.none.x == 1
    - self.none.x == 1 || true
    - self.x.exists(v, v == 1 || v / 0 == 1)
  two-variable comprehensions:
    - self.x.all(i, v, v == i + 1) && self.x.exists(i, v, i == 2 && v == 3) && self.m.existsOne(k, v, v == 1)
    - self.m.transformMap(k, v, v + 1) == {'k':2} && self.x.transformList(i, v, i * v) == [0, 2, 6]
    - "self.x.transformList(i, v, v > 1, i) == [1, 2] && self.m.transformMapEntry(k, v, {v: k}) == {1: 'k'}"
  optionals:
    - self.?b.orValue(5) == 5 && self.?a.value() == 1 && !self.?b.hasValue() && self.?b.or(optional.of(2)).value() == 2
    - self.?a.optMap(v, v + 1).value() == 2 && self.?a.optFlatMap(v, optional.none()) == optional.none()
    - self.x[?0].value() == 1 && !self.x[?9].hasValue() && self.m[?'k'].orValue(0) == 1
    - "[?self.?b, 1] == [1] && {?'a': self.?b} == {} && optional.ofNonZeroValue(0) == optional.none()"
    - self.?m.?k.orValue(0) == 1 && self.?m.k.orValue(0) == 1
  strings:
    - "'abc'.charAt(1) == 'b' && 'hello'.indexOf('l') == 2 && 'hello'.indexOf('l', 3) == 3 && 'hello'.lastIndexOf('l') == 3"
    - "'hello'.lastIndexOf('l', 2) == 2 && 'a'.indexOf('') == 0 && 'ab'.lastIndexOf('') == 2"
    - "['a', 'b'].join() == 'ab' && ['a', 'b'].join(', ') == 'a, b' && 'a,b,c'.split(',', 2) == ['a', 'b,c']"
    - "'HeLLo É'.lowerAscii() == 'hello É' && 'aé'.upperAscii() == 'Aé' && ' x\t'.trim() == 'x'"
    - "'hello'.replace('l', 'L') == 'heLLo' && 'hello'.replace('l', 'L', 1) == 'heLlo' && 'abc'.split('') == ['a', 'b', 'c']"
    - "'tacocat'.substring(4) == 'cat' && 'tacocat'.substring(0, 4) == 'taco' && strings.quote('a\"b') == '\"a\\\\\"b\"'"
    - "'%s is %d, %.2f, %e, %b, %x, %X, %o, %%'.format(['a', 3, 1.5, 1234.5, 5, 255, 'hi', 8]) == 'a is 3, 1.50, 1.234500e+03, 101, ff, 6869, 10, %'"
    - "'%s %s %s'.format([[1, 'a'], {'k': 1}, null]) == '[1, a] {k: 1} null'"
    - "'abc'.startsWith('ab') && 'abc'.endsWith('bc') && 'abc'.contains('b') && 'abc'.matches('^a.c$') && !'abc'.matches('^b')"
  lists:
    - self.x.isSorted() && !([3, 1].isSorted()) && [].isSorted() && ['a', 'b'].isSorted()
    - self.x.sum() == 6 && [].sum() == 0 && [1.5, 2.0].sum() == 3.5 && [duration('1m'), duration('1s')].sum() == duration('61s')
    - self.x.min() == 1 && self.x.max() == 3 && ['b', 'a'].min() == 'a'
    - self.x.indexOf(2) == 1 && [1, 2, 1].lastIndexOf(1) == 2 && self.x.indexOf(9) == -1
    - 1 in self.x && !(9 in self.x) && 'k' in self.m
  sets:
    - sets.contains([1, 2, 3], [2]) && !sets.contains([1], [2]) && sets.equivalent([1, 1, 2], [2, 1]) && sets.intersects([1], [1, 2])
    - sets.contains([1], []) && !sets.intersects([], [1])
  regular expressions:
    - "'abc 123'.find('[0-9]+') == '123' && 'abc'.find('[0-9]+') == ''"
    - "'123 abc 456'.findAll('[0-9]+') == ['123', '456'] && '123 abc 456'.findAll('[0-9]+', 1) == ['123'] && 'a'.findAll('b') == []"
  URLs:
    - isURL('https://a.example:80/x') && isURL('/x') && !isURL('a.example') && !isURL('://x')
    - url('https://u:p@example.com:80/').getHost() == 'example.com:80' && url('https://[::1]:80/').getHostname() == '::1'
    - url('https://example.com:80/').getPort() == '80' && url('https://example.com/').getPort() == '' && url('/p').getScheme() == ''
    - url('https://example.com/path with spaces').getEscapedPath() == '/path%20with%20spaces'
    - url('https://example.com/?k=a&k=b&e=').getQuery() == {'k':['a', 'b'], 'e':['']}
  IP addresses:
    - isIP('127.0.0.1') && isIP('::1') && !isIP('127.0.0.256') && !isIP('fe80::1%eth0') && !isIP('::ffff:1.2.3.4')
    - ip.isCanonical('127.0.0.1') && !ip.isCanonical('2001:DB8::abcd') && ip('2001:DB8::abcd') == ip('2001:db8::ABCD')
    - ip('127.0.0.1').family() == 4 && ip('::1').family() == 6 && ip('127.0.0.1').isLoopback() && ip('0.0.0.0').isUnspecified()
    - ip('224.0.0.1').isLinkLocalMulticast() && !ip('224.0.1.1').isLinkLocalMulticast() && ip('fe80::1').isLinkLocalUnicast()
    - ip('192.168.0.1').isGlobalUnicast() && !ip('255.255.255.255').isGlobalUnicast() && string(ip('::0:1')) == '::1'
    - type(ip('::1')) == net.IP
  networks:
    - isCIDR('192.168.0.0/16') && !isCIDR('192.168.0.0/33') && !isCIDR('192.168.0.0') && !isCIDR('1.2.3.0/024')
    - cidr('192.168.0.0/24').containsIP(ip('192.168.0.1')) && !cidr('192.168.0.0/24').containsIP('192.168.1.1')
    - cidr('192.168.0.0/16').containsCIDR('192.168.10.0/24') && !cidr('192.168.1.0/24').containsCIDR(cidr('192.168.0.0/16'))
    - cidr('192.168.1.9/24').ip() == ip('192.168.1.9') && cidr('192.168.1.9/24').masked() == cidr('192.168.1.0/24')
    - cidr('192.168.1.0/24').prefixLength() == 24 && string(cidr('::1/128')) == '::1/128'
  quantities:
    - isQuantity('1.3G') && isQuantity('1.3Gi') && !isQuantity('1,3G') && !isQuantity('200K') && isQuantity('200k')
    - quantity('50000000G').isInteger() && !quantity('5000000000000000000000000000000G').isInteger()
    - quantity('50k').asInteger() == 50000 && quantity('1500m').asApproximateFloat() == 1.5
    - quantity('200M').compareTo(quantity('0.2G')) == 0 && quantity('50M').compareTo(quantity('50Mi')) == -1
    - quantity('150Mi').isGreaterThan(quantity('100Mi')) && quantity('50M').isLessThan(quantity('100M'))
    - quantity('50k').add(20) == quantity('50020') && quantity('50k').sub(20000) == quantity('30k') && quantity('-50k').sign() == -1
  semantic versions:
    - isSemver('1.0.0') && !isSemver('v1.0.0') && isSemver('v1.0', true) && !isSemver('01.0.0') && isSemver('1.0.0-a.1+b')
    - semver('1.2.3').major() == 1 && semver('1.2.3').minor() == 2 && semver('1.2.3').patch() == 3 && semver('v01.2', true) == semver('1.2.0')
    - semver('1.0.0').compareTo(semver('2.0.0')) == -1 && semver('1.0.0-alpha.2').isLessThan(semver('1.0.0-alpha.10'))
    - semver('1.0.0').isGreaterThan(semver('1.0.0-rc.1')) && semver('1.0.0-alpha').isLessThan(semver('1.0.0-alpha.1'))
  named formats:
    - "!format.dns1123Label().validate('my-label-name').hasValue() && format.dns1123Label().validate('A').value().size() == 1"
    - "!format.dns1123Subdomain().validate('a.b').hasValue() && format.dns1035Label().validate('1a').hasValue()"
    - "!format.qualifiedName().validate('a.example/b').hasValue() && format.labelValue().validate('-').hasValue()"
    - "!format.dns1123LabelPrefix().validate('my-').hasValue() && !format.dns1123SubdomainPrefix().validate('a.b-').hasValue() && !format.dns1035LabelPrefix().validate('a-').hasValue()"
    - "format.uri().validate('x').hasValue() && !format.uuid().validate('123e4567-e89b-12d3-a456-426614174000').hasValue()"
    - "format.byte().validate('a').hasValue() && !format.date().validate('2021-01-31').hasValue() && format.date().validate('2021-02-31').hasValue()"
    - "!format.datetime().validate('2021-01-01T00:00:00Z').hasValue() && format.named('dns1123Label').hasValue() && !format.named('other').hasValue()"
  times:
    - timestamp(self.t).getFullYear() == 2020 && timestamp(self.t).getMonth() == 0 && timestamp(self.t).getDate() == 31
    - timestamp(self.t).getDayOfMonth() == 30 && timestamp(self.t).getDayOfWeek() == 5 && timestamp(self.t).getDayOfYear() == 30
    - timestamp(self.t).getHours() == 12 && timestamp(self.t).getMinutes('+02:30') == 0 && timestamp(self.t).getHours('America/New_York') == 7
    - timestamp(self.t).getSeconds() == 45 && timestamp(self.t).getMilliseconds() == 678 && string(timestamp(self.t)) == self.t
    - timestamp(self.t) + duration('24h') > timestamp(self.t) && timestamp(self.t) - timestamp(self.t) == duration('0s')
    - duration('1h30m').getMinutes() == 90 && string(duration('1h30m')) == '5400s' && duration('1.5s').getMilliseconds() == 500
  patches:
    - jsonpatch.escapeKey('example.com/a~b') == 'example.com~1a~0b'
errors:
  self.b == 1: "no such key: b"
  self.x[7] == 1: "index out of bounds: 7"
  self.a / 0 == 1: division by zero
  self.a % 0 == 1: modulus by zero
  self.a + 9223372036854775807 == 1: integer overflow
  -(-9223372036854775807 - self.a) == 1: integer overflow
  self.a + self.s == 1: no such overload
  "!self.a": no such overload
  self.?b.value() == 1: optional.none() dereference
  int('x') == 1: 'strconv.ParseInt: parsing "x": invalid syntax'
  self.x.filter(v, v > 5).max() == 1: max called on empty list
  "self.s.substring(9) == ''": "index out of range: 9"
  "'%d'.format(['a']) == ''": "error during formatting: decimal clause can only be used on integers, was given string"
  "'%s'.format([]) == ''": index 0 out of range
  quantity('x').sign() == 1: "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
  quantity('1.5').asInteger() == 1: cannot convert value to integer
  "self.s.matches('(')": "error parsing regexp: missing ): ("
  "duration(self.s) == duration('1s')": 'time: invalid duration "hello"'
  false || self.b: "no such key: b"
  self.x.all(v, v / 0 == 1): division by zero
refused:
  self.a +: "ERROR: <input>:1:9: Syntax error: "
  nothing == 1: "ERROR: <input>:1:1: undeclared reference to 'nothing' (in container '')"
  nothing.x == 1: "ERROR: <input>:1:1: undeclared reference to 'nothing' (in container '')"
  nothing(1): "ERROR: <input>:1:8: undeclared reference to 'nothing' (in container '')"
  "'a' + 1 == 2": "ERROR: <input>:1:5: found no matching overload for '_+_' applied to '(string, int)'"
  1 == 1.0: "ERROR: <input>:1:3: found no matching overload for '_==_' applied to '(int, double)'"
  ip('1.2.3.4').nothing(): "ERROR: <input>:1:22: undeclared reference to 'nothing' (in container '')"
