//! Evaluation tests for the language and every library function.

use crate::{Authorizer, Budget, Check, Decision, Environment, EvalError, Expression, Inputs, Type};
use serde_json::{Value as Json, json};

fn object() -> Json {
    json!({
        "metadata": { "name": "web", "labels": { "app": "web", "tier": "front" }, "annotations": null },
        "spec": {
            "replicas": 3, "ratio": 0.5, "paused": false, "empty": "", "big": 9_007_199_254_740_993_i64,
            "ports": [{ "name": "http", "port": 80 }, { "name": "https", "port": 443 }],
            "names": ["b", "a", "c"], "foo-bar": 1, "a.b/c": 2, "x__y": 3,
        },
    })
}

fn run(text: &str) -> Result<Json, String> {
    let object = object();
    let mut environment =
        Environment::new().with_variable("object", Type::Dyn).with_variable("a", Type::Dyn).with_mutations();
    environment.define("replicas", "object.spec.replicas").unwrap();
    environment.define("wrong", "object.spec.nothing").unwrap();
    environment.define("twice", "variables.replicas * 2").unwrap();
    let expression = environment.compile(text)?;
    let inputs = Inputs::new().with("object", &object).with("a", &Json::Null);
    expression.evaluate(&inputs, &mut Budget::for_request()).map_err(|error| error.to_string())
}

/// Asserts that every expression evaluates to true.
fn assert_all_true(rows: &[&str]) {
    for text in rows {
        assert_eq!(run(text), Ok(Json::Bool(true)), "{text}");
    }
}

/// Asserts that every expression fails with an error that contains the given text.
fn assert_all_fail(rows: &[(&str, &str)]) {
    for (text, message) in rows {
        let error = run(text).expect_err(text);
        assert!(error.contains(message), "{text}: {error}");
    }
}

#[test]
fn operators_and_literals() {
    assert_all_true(&[
        "1 + 2 * 3 == 7 && 7 / 2 == 3 && 7 % 4 == 3 && -7 / 2 == -3",
        "1.5 + 1.5 == 3.0 && 2u + 3u == 5u && -(1.5) == -1.5",
        "'a' + 'b' == 'ab' && b'a' + b'b' == b'ab' && [1] + [2] == [1, 2]",
        "0x10 == 16 && 1e3 == 1000.0 && r'\\n' == '\\\\n' && '\\u00e4' == 'ä'",
        "1 < 2 && 2u > 1u && 'a' < 'b' && false < true && 1 < 1.5 && 2.5 > 2u && -1 < 1u",
        "dyn(1) == 1.0 && dyn(1u) == 1 && dyn(1) != '1' && dyn([1, 2])[1.0] == 2",
        "1 in [1, 2] && !(3 in [1, 2]) && 'a' in {'a': 1} && !('b' in {'a': 1})",
        "(true ? 1 : 2) == 1 && !(true && false) && (false || true)",
        "[1, 2, 3][1] == 2 && {'a': {'b': 5}}['a'].b == 5 && {1: 'x'}[1] == 'x' && {1u: 'x'}[dyn(1)] == 'x'",
        "{'a': [1], 'b': [2]} == {'b': [2], 'a': [1]} && null == null && [null] != [dyn(0)]",
        "type(1) == int && type('') == string && type([]) == list && type(null) == null_type && type(int) == type",
        "type(timestamp(0)) == google.protobuf.Timestamp && type(ip('::1')) == net.IP",
        // A decisive operand wins over an error.
        "object.spec.nothing == 1 || true",
        "!(object.spec.nothing == 1 && false)",
    ]);
    assert_all_fail(&[
        ("9223372036854775807 + 1 == 0", "integer overflow"),
        ("-9223372036854775808 / -1 == 0", "integer overflow"),
        ("0u - 1u == 0u", "unsigned integer overflow"),
        ("1 / 0 == 0", "division by zero"),
        ("1 % 0 == 0", "modulus by zero"),
        ("[1][1] == 0", "index out of bounds: 1"),
        ("[1][-1] == 0", "index out of bounds: -1"),
        ("{'a': 1}['b'] == 0", "no such key: b"),
        ("object.spec.nothing.more == 1", "no such key: nothing"),
        ("dyn(1) + dyn('a') == 1", "no such overload"),
        ("dyn([1])['a'] == 1", "unsupported index type 'string' in list"),
        ("dyn([1]).a == 1", "unsupported index type 'string' in list"),
    ]);
}

#[test]
fn fields_and_optionals() {
    assert_all_true(&[
        "object.spec.replicas == 3 && object.metadata.labels['app'] == 'web' && object.spec.big == 9007199254740993",
        "object.spec.foo__dash__bar == 1 && object.spec.a__dot__b__slash__c == 2 && object.spec.x__underscores__y == 3",
        "object.spec['foo-bar'] == 1",
        "has(object.spec.paused) && !has(object.spec.nothing) && has(object.metadata.annotations)",
        "!has(object.metadata.annotations.a)",
        "object.?spec.?nothing.orValue(5) == 5 && object.?spec.replicas.orValue(0) == 3",
        "object.spec.?nothing == optional.none() && object.spec.?replicas == optional.of(3)",
        "object[?'nothing'].hasValue() == false && [1][?0].value() == 1 && ![1][?5].hasValue()",
        "optional.none().or(optional.of(1)).value() == 1 && optional.of(1).orValue(object.nothing) == 1",
        "optional.of(2).optMap(x, x * 2).value() == 4 && !optional.none().optMap(x, x).hasValue()",
        "optional.of([1]).optFlatMap(x, x[?0]).value() == 1",
        "optional.ofNonZeroValue('') == optional.none() && optional.ofNonZeroValue('a').hasValue()",
        "[?optional.none(), ?optional.of(1)] == [1] && {?'a': optional.none()} == {}",
        "[1, 2].first().value() == 1 && [1, 2].last().value() == 2 && ![].first().hasValue()",
        "optional.unwrap([optional.of(1), optional.none()]) == [1]",
        "variables.replicas == 3 && variables.twice == 6 && [1, 2].all(i, variables.replicas == 3)",
        "true || variables.wrong == 1",
        "has(variables.replicas) && variables.?twice.orValue(0) == 6",
        "[{'a': 1}].all(variables, !has(variables.replicas))",
    ]);
    assert_all_fail(&[
        ("optional.none().value() == 1", "optional.none() dereference"),
        ("variables.wrong == 1", "composited variable \"wrong\" fails to evaluate: no such key: nothing"),
        ("has(variables.wrong)", "fails to evaluate: no such key: nothing"),
        ("has(variables.other)", "undefined field 'other'"),
        ("variables.other == 1", "undefined field 'other'"),
    ]);
}

#[test]
fn macros() {
    assert_all_true(&[
        "[1, 2, 3].all(x, x > 0) && !([1, 2].all(x, x > 1)) && [].all(x, false)",
        "object.spec.ports.exists(p, p.port == 443) && !object.spec.ports.exists(p, p.port == 1)",
        "[1, 2, 2].exists_one(x, x == 1) && ![1, 2, 2].exists_one(x, x == 2)",
        "[1, 2, 3].filter(x, x > 1) == [2, 3] && [1, 2].map(x, x * 2) == [2, 4]",
        "[1, 2, 3].map(x, x > 1, x * 2) == [4, 6]",
        "object.metadata.labels.all(k, k.size() < 10) && {'a': 1}.map(k, k) == ['a']",
        "[[1, 2], [3]].all(x, x.all(y, y > 0 && y <= x.size() + 2))",
        "[1].map(x, [2].map(x, x)) == [[2]]",
        "[1, 2, 3].all(i, v, i < v) && {'a': 'a'}.exists(k, v, k == v) && [5, 5].existsOne(i, v, i == 1)",
        "[1, 2, 3].transformList(i, v, i * v + v) == [1, 4, 9]",
        "[1, 2, 3].transformList(i, v, i % 2 == 0, v) == [1, 3]",
        "{'a': 1, 'b': 2}.transformMap(k, v, v > 1, v * 2) == {'b': 4}",
        "{'a': 'x'}.transformMapEntry(k, v, {v: k}) == {'x': 'a'}",
        "[3, 1, 2].sortBy(x, -x) == [3, 2, 1] && object.spec.ports.sortBy(p, -p.port)[0].port == 443",
        // A decisive element wins over errors in the others.
        "[dyn(1), dyn('a')].exists(x, x == 'a' || x + 1 == 0)",
        "![dyn('a'), dyn(1)].all(x, x + 1 == 0)",
    ]);
    assert_all_fail(&[
        ("[dyn('a')].all(x, x + 1 == 0)", "no such overload"),
        ("{'a': 1, 'b': 1}.transformMapEntry(k, v, {v: k}) == {}", "key 1 already exists"),
        ("[1].all(1, true)", "argument must be a simple name"),
        ("has(object)", "invalid argument to has() macro"),
        ("[dyn(1), dyn('a')].sortBy(x, x) == []", "same type"),
    ]);
}

#[test]
fn conversions_and_times() {
    assert_all_true(&[
        "int('5') == 5 && int(5.9) == 5 && int(5u) == 5 && uint(5) == 5u && double('1.5') == 1.5 && bool('true')",
        "string(5) == '5' && string(1.0) == '1' && string(true) == 'true' && string(b'a') == 'a' && bytes('a') == b'a'",
        "string(1000000.0) == '1e+06' && string(duration('90m')) == '5400s'",
        "size('äb') == 2 && 'äb'.size() == 2 && size([1]) == 1 && size({}) == 0 && size(b'ä') == 2",
        "timestamp('2023-02-03T23:31:20Z') + duration('1h') == timestamp('2023-02-04T00:31:20+00:00')",
        "timestamp('2023-02-03T00:00:00Z') - timestamp('2023-02-01T00:00:00Z') == duration('48h')",
        "timestamp('2023-02-03T23:31:20.5Z').getMilliseconds() == 500",
        "timestamp('9999-12-31T23:59:59Z').getFullYear() == 9999 && timestamp('9999-12-31T23:59:59Z') > timestamp(0)",
        "string(timestamp('2023-02-03T23:31:20+01:00')) == '2023-02-03T23:31:20+01:00'",
        "timestamp('2023-02-03T23:31:20Z').getMonth() == 1 && timestamp('2023-02-03T23:31:20Z').getDate() == 3",
        "timestamp('2023-02-03T23:31:20Z').getDayOfWeek() == 5 && timestamp('2023-02-03T23:31:20Z').getDayOfYear() == 33",
        "timestamp('2023-02-03T23:31:20Z').getHours('+01:00') == 0 && timestamp(0).getFullYear('UTC') == 1970",
        "timestamp('2023-02-03T23:31:20Z').getMinutes('-00:30') == 1",
        "duration('90m').getHours() == 1 && duration('90m').getMinutes() == 90 && duration('1s') < duration('1m')",
        "string(timestamp('2023-02-03T23:31:20Z')) == '2023-02-03T23:31:20Z' && int(timestamp(5)) == 5",
    ]);
    assert_all_fail(&[
        ("int('a') == 1", "type conversion error from 'string' to 'int'"),
        ("int(1e30) == 1", "integer overflow"),
        ("uint(-1) == 1u", "unsigned integer overflow"),
        ("string(b'\\xff') == ''", "invalid UTF-8"),
        ("duration('1 day') == duration('1s')", "invalid duration argument"),
        ("timestamp('today') == timestamp(0)", "invalid timestamp argument"),
        ("timestamp(999999999999) == timestamp(0)", "timestamp overflow"),
        ("timestamp(253402300799) + duration('1s') == timestamp(0)", "timestamp overflow"),
    ]);
}

#[test]
fn strings() {
    assert_all_true(&[
        "'tacocat'.charAt(3) == 'o' && 'ab'.charAt(2) == ''",
        "'hello mellow'.indexOf('ello') == 1 && 'hello mellow'.indexOf('jello') == -1 && 'hello mellow'.indexOf('', 2) == 2",
        "'hello mellow'.indexOf('ello', 2) == 7 && 'hello mellow'.indexOf('ello', 20) == -1 && 'ähello'.indexOf('h') == 1",
        "'hello mellow'.lastIndexOf('') == 12 && 'hello mellow'.lastIndexOf('ello') == 7",
        "'hello mellow'.lastIndexOf('ello', 6) == 1 && 'hello mellow'.lastIndexOf('ello', 20) == -1",
        "'TacoCÆt'.lowerAscii() == 'tacocÆt' && 'TacoCæt'.upperAscii() == 'TACOCæT'",
        "'hello hello'.replace('he', 'we') == 'wello wello' && 'hello hello'.replace('he', 'we', 1) == 'wello hello'",
        "'hello'.replace('', '_') == '_h_e_l_l_o_' && 'hello'.replace('l', '', 0) == 'hello'",
        "'a b c'.split(' ') == ['a', 'b', 'c'] && 'a b c'.split(' ', 2) == ['a', 'b c'] && 'a b'.split(' ', 0) == []",
        "'abc'.split('') == ['a', 'b', 'c'] && 'abc'.split('', 2) == ['a', 'bc'] && ''.split(',') == ['']",
        "'tacocat'.substring(4) == 'cat' && 'tacocat'.substring(0, 4) == 'taco' && 'ab'.substring(2) == ''",
        "'  \\ttrim\\n '.trim() == 'trim' && ['a', 'b'].join() == 'ab' && ['a', 'b'].join('-') == 'a-b' && [].join('/') == ''",
        "'foobar'.contains('ob') && 'foobar'.startsWith('foo') && 'foobar'.endsWith('bar')",
        "strings.quote('a \"b\"\\n') == '\"a \\\\\"b\\\\\"\\\\n\"'",
        "jsonpatch.escapeKey('k8s.io/my~label') == 'k8s.io~1my~0label'",
        "'abc 123'.find('[0-9]+') == '123' && 'abc'.find('x') == '' && 'foo-1'.matches(r'^\\w+-\\d$')",
        "'123 abc 456'.findAll('[0-9]+') == ['123', '456'] && '1 2 3'.findAll('[0-9]', 2) == ['1', '2']",
        "'%s has %d of %s'.format(['a', 1, [1, 'b']]) == 'a has 1 of [1, \"b\"]'",
        "'%f %.2f %x %X %o %b %%'.format([3.14, 1234.5, 26, 26, 30, 5]) == '3.140000 1,234.50 1a 1A 36 101 %'",
        "'%s %s'.format([{'a': 1.5}, duration('1m')]) == '{\"a\":1.500000} 60s' && '%x'.format(['hi']) == '6869'",
        "'%s'.format([null]) == 'null' && '%b'.format([true]) == '1' && '%d'.format([-5]) == '-5'",
    ]);
    assert_all_fail(&[
        ("'a'.charAt(2) == ''", "index out of range: 2"),
        ("'tacocat'.substring(2, 1) == ''", "invalid substring range. start: 2, end: 1"),
        ("'tacocat'.substring(-1) == ''", "index out of range: -1"),
        ("'a'.indexOf('a', -1) == 0", "index out of range: -1"),
        ("'a'.matches('(') ", "invalid matches argument"),
        ("'a'.matches(object.metadata.name + '(')", "error parsing regexp"),
        ("'%d'.format(['a']) == ''", "decimal clause can only be used on integers, was given string"),
        ("'%s'.format([]) == ''", "index 0 out of range"),
        ("'%d'.format(dyn(['a'])) == ''", "decimal clause can only be used on integers, was given string"),
        ("'%s'.format([1, 2]) == ''", "too many arguments supplied to string.format (expected 1, got 2)"),
        ("'%z'.format([1]) == ''", "unrecognized formatting clause \"z\""),
        ("'%.99999999999f'.format([1.0]) == ''", "precision"),
    ]);
}

#[test]
fn lists() {
    assert_all_true(&[
        "[1, 2, 2].isSorted() && ![2.0, 1.0].isSorted() && [].isSorted() && !object.spec.names.isSorted()",
        "[1, 3].sum() == 4 && [1.0, 3.0].sum() == 4.0 && [duration('1m'), duration('1s')].sum() == duration('61s')",
        "[].sum() == 0 && [3, 1].min() == 1 && [1, 3].max() == 3 && ['b', 'a'].min() == 'a'",
        "[1, 2, 2].indexOf(2) == 1 && [1, 2, 2].lastIndexOf(2) == 2 && [].indexOf('a') == -1",
        "[1, 2, 3, 4].slice(1, 3) == [2, 3] && [[1], [2, 3]].flatten() == [1, 2, 3] && [[[1], [2]]].flatten(2) == [1, 2]",
        "[3, 1, 2].sort() == [1, 2, 3] && ['b', 'a'].sort() == ['a', 'b'] && [1, 2, 2, 1].distinct() == [1, 2]",
        "[1, 2].reverse() == [2, 1] && lists.range(3) == [0, 1, 2] && lists.range(-1) == []",
        "sets.contains([1, 2, 3], [2, 3]) && !sets.contains([1], [2]) && sets.equivalent([1, 2, 2], [2, 1])",
        "sets.intersects([1, 2], [2, 3]) && !sets.intersects([1], [2])",
    ]);
    assert_all_fail(&[
        ("[].min() == 1", "min called on empty list"),
        ("[1].slice(0, 2) == []", "cannot slice(0, 2), list is length 1"),
        ("[1].slice(-1, 1) == []", "negative indexes not supported"),
        ("[[1]].flatten(-1) == []", "level must be non-negative"),
        ("dyn([[1], [2]]).sort() == []", "comparable"),
        ("['a'].sum() == 'a'", "found no matching overload for 'sum' applied to 'list(string).()'"),
    ]);
}

#[test]
fn kubernetes_libraries() {
    assert_all_true(&[
        "url('https://user:pass@example.com:80/path?query=val#fragment').getHost() == 'example.com:80'",
        "url('https://[::1]:80/').getHostname() == '::1' && url('https://[::1]:80/').getPort() == '80'",
        "url('/path').getScheme() == '' && url('/path').getHost() == '' && url('HTTPS://a.b').getScheme() == 'https'",
        "url('https://example.com/path with spaces/').getEscapedPath() == '/path%20with%20spaces/'",
        "url('https://example.com').getEscapedPath() == '' && url('https://a.b/?').getQuery() == {}",
        "url('https://a.b/p?k1=a&k2=b&k2=c').getQuery() == {'k1': ['a'], 'k2': ['b', 'c']}",
        "isURL('/absolute-path') && !isURL('https://a:b:c/') && !isURL('../relative-path') && !isURL('')",
        "quantity('200M').compareTo(quantity('0.2G')) == 0 && quantity('50M').isLessThan(quantity('50Mi'))",
        "isQuantity('1.3Gi') && !isQuantity('1,3G') && !isQuantity('Three') && quantity('50k').asInteger() == 50000",
        "quantity('50k').add(20).sub(quantity('100k')).sub(-50000) == quantity('20') && quantity('-1').sign() == -1",
        "!quantity('9999999999999999999999999999999999999G').isInteger() && quantity('50k').asApproximateFloat() == 50000.0",
        "ip('127.0.0.1').family() == 4 && ip('::1').isLoopback() && !isIP('127.0.0.256') && !isIP('::ffff:1.2.3.4')",
        "ip('169.254.169.254').isLinkLocalUnicast() && ip('ff02::1').isLinkLocalMulticast() && ip('0.0.0.0').isUnspecified()",
        "ip('192.168.0.1').isGlobalUnicast() && !ip('255.255.255.255').isGlobalUnicast() && !ip('ff00::1').isGlobalUnicast()",
        "ip.isCanonical('2001:db8::abcd') && !ip.isCanonical('2001:DB8::ABCD') && string(ip('::1')) == '::1'",
        "cidr('192.168.0.0/16').containsIP('192.168.0.1') && cidr('192.168.0.0/16').containsIP(ip('192.168.0.1'))",
        "cidr('192.168.0.0/16').containsCIDR('192.168.10.0/24') && !cidr('192.168.1.0/24').containsCIDR(cidr('192.168.2.0/24'))",
        "cidr('192.168.0.1/24').masked() == cidr('192.168.0.0/24') && cidr('::1/128').prefixLength() == 128",
        "isCIDR('10.0.0.0/8') && !isCIDR('010.0.0.0/8') && !isCIDR('10.0.0.00/8') && !isCIDR('10.0.0.0/08')",
        "cidr('192.168.0.1/24').ip() == ip('192.168.0.1') && !isCIDR('192.168.0.0/33') && !isCIDR('::1')",
        "!format.dns1123Label().validate('my-label').hasValue() && format.dns1123Label().validate('My').hasValue()",
        "format.named('uuid').value().validate('x').value() == ['does not match the UUID format']",
        "!format.named('nothing').hasValue() && !format.dns1123LabelPrefix().validate('a-').hasValue()",
        "!format.uuid().validate('123e4567-e89b-12d3-a456-426614174000').hasValue()",
        "semver('1.2.3').isLessThan(semver('2.0.0')) && semver('1.2.3').major() == 1 && !isSemver('v1.0')",
        "isSemver('v1.0', true) && semver('01.01.01', true) == semver('1.1.1') && semver('1.0.0-a').compareTo(semver('1.0.0')) == -1",
    ]);
    assert_all_fail(&[
        (
            "url('../a') == url('/a')",
            "URL parse error during conversion from string: parse \"../a\": invalid URI for request",
        ),
        ("quantity('9999999999999999999999G').asInteger() == 1", "cannot convert value to integer"),
        ("ip('1.2.3') == ip('::1')", "parse error during conversion from string"),
        ("cidr('1.2.3.4') == cidr('::/0')", "network address parse error during conversion from string"),
        ("quantity('200K') == quantity('1')", "unable to parse quantity's suffix"),
        ("quantity('Three') == quantity('1')", "quantities must match"),
    ]);
}

struct FakeAuthorizer;

impl Authorizer for FakeAuthorizer {
    fn authorize(&self, check: &Check) -> Decision {
        let account = check.service_account.as_ref().map_or("", |(_, name)| name);
        let attributes =
            [&check.group, &check.resource, &check.subresource, &check.namespace, &check.name, &check.verb];
        let attributes = attributes.map(String::as_str).join("/");
        let allowed =
            attributes == "apps/deployments/scale/test/web/update" || check.path.as_deref() == Some("/healthz");
        let error = (account == "lost").then(|| "gone".to_owned());
        Decision { allowed: allowed && error.is_none(), reason: attributes, error }
    }
}

#[test]
fn authorizer_checks() {
    let evaluate = |text: &str| {
        let request = Check { resource: "pods".to_owned(), namespace: "here".to_owned(), ..Check::default() };
        let expression = Environment::for_admission().with_authorizer().compile(text).unwrap();
        expression.evaluate(&Inputs::new().with_authorizer(&FakeAuthorizer, request), &mut Budget::for_request())
    };

    let scale = "authorizer.group('apps').resource('deployments').subresource('scale').namespace('test').name('web')";
    for (text, expected) in [
        (format!("{scale}.check('update').allowed()"), json!(true)),
        (format!("{scale}.check('get').allowed()"), json!(false)),
        ("authorizer.path('/healthz').check('get').allowed()".to_owned(), json!(true)),
        ("authorizer.requestResource.check('create').reason()".to_owned(), json!("/pods//here//create")),
        (
            "authorizer.serviceAccount('a', 'lost').group('').resource('pods').check('get').error()".to_owned(),
            json!("gone"),
        ),
    ] {
        assert_eq!(evaluate(&text), Ok(expected), "{text}");
    }

    let two = format!("{scale}.check('get').allowed() || {scale}.check('list').allowed()");
    assert_eq!(evaluate(&two), Ok(json!(false)));
    assert_eq!(evaluate(&format!("{two} || {scale}.check('watch').allowed()")), Err(EvalError::CostLimitExceeded));

    assert!(
        evaluate("authorizer.path(' ').check('get').allowed()").unwrap_err().to_string().contains("must not be empty")
    );
}

#[test]
fn results_are_json() {
    for (text, expected_json) in [
        ("object.spec.ports[0]", json!({ "name": "http", "port": 80 })),
        (
            "{'a': dyn([dyn(1), dyn(2u), dyn(1.5), dyn(2.0), dyn(true)]), 'b': dyn(null)}",
            json!({ "a": [1, 2, 1.5, 2, true], "b": null }),
        ),
        ("[dyn(timestamp(0)), dyn(duration('1m')), dyn(b'hi')]", json!(["1970-01-01T00:00:00Z", "60s", "aGk="])),
        ("quantity('1Gi')", json!("1Gi")),
        (
            "Object{spec: Object.spec{replicas: object.spec.replicas + 1, ?paused: optional.none()}}",
            json!({ "spec": { "replicas": 4 } }),
        ),
        (
            "[JSONPatch{op: 'add', path: '/spec/a', value: Object.spec.a{b: [1]}}]",
            json!([{ "op": "add", "path": "/spec/a", "value": { "b": [1] } }]),
        ),
        ("Object{spec: Object.spec{list: [Object.spec.list{a: 1}]}}", json!({ "spec": { "list": [{ "a": 1 }] } })),
    ] {
        assert_eq!(run(text), Ok(expected_json), "{text}");
    }

    assert_all_fail(&[
        (
            "Object{spec: Object.wrong{}}",
            "type mismatch: unexpected type name \"Object.wrong\", expected \"Object.spec\", which matches field name path from root Object type",
        ),
        ("JSONPatch{op: 1}", "expected type of field 'op' is 'string' but provided type is 'int'"),
        ("JSONPatch{ops: ''}", "undefined field 'ops'"),
        ("Other{a: 1}", "undeclared reference to 'Other' (in container '')"),
    ]);
}

#[test]
fn compile_errors_match_upstream() {
    let compile_error = |text: &str| Expression::compile(text, &["self"]).expect_err(text);

    assert_eq!(
        compile_error("self.a == b"),
        "compilation failed: ERROR: <input>:1:11: undeclared reference to 'b' (in container '')\n | self.a == b\n | ..........^"
    );
    assert_eq!(
        compile_error("self.a =="),
        "compilation failed: ERROR: <input>:1:10: Syntax error: mismatched input '<EOF>' expecting {'[', '{', '(', '.', '-', '!', 'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}\n | self.a ==\n | .........^"
    );

    for (text, message) in [
        ("1 + 'a'", "1:3: found no matching overload for '_+_' applied to '(int, string)'"),
        ("'a'.foo()", "1:8: undeclared reference to 'foo' (in container '')"),
        ("'a'.size(1)", "found no matching overload for 'size' applied to 'string.(int)'"),
        ("[1, 'a']", "expected type 'int' but found 'string'"),
        ("[self.a, 'a']", "1:10: expected type 'dyn' but found 'string'"),
        ("1 && true", "expected type 'bool' but found 'int'"),
        ("'a'.b", "type 'string' does not support field selection"),
        ("'a'.all(x, true)", "expression of type 'string' cannot be range of a comprehension"),
        ("self.x y", "Syntax error: "),
        ("", "Syntax error: "),
        ("for", "reserved identifier: for"),
    ] {
        assert!(compile_error(text).contains(message), "{text}: {}", compile_error(text));
    }

    let several = compile_error("x +\n y");
    assert!(several.contains("<input>:1:1: ") && several.contains("\nERROR: <input>:2:2: "), "{several}");
}

#[test]
fn reports_used_variables_and_result_type() {
    let rule =
        Expression::compile("self.a >= oldSelf.a && [1].all(self2, self2 > 0)", &["self", "oldSelf", "self2"]).unwrap();
    assert!(rule.uses("self") && rule.uses("oldSelf") && !rule.uses("self2"));

    let mut environment = Environment::for_admission().with_params_if(true);
    environment.define("limit", "params.limit").unwrap();
    assert!(environment.compile("variables.limit > 1").unwrap().uses("params"));

    for (text, kind) in [
        ("object.spec.replicas > 1", "bool"),
        ("object.spec.paused", "dyn"),
        ("request.userInfo.groups", "list(string)"),
        ("'a' + request.name", "string"),
        ("object.?a.orValue(false)", "dyn"),
        ("[1].map(x, string(x))", "list(string)"),
        ("optional.none().orValue(true)", "bool"),
    ] {
        assert_eq!(environment.compile(text).unwrap().compiled().result.to_string(), kind, "{text}");
    }

    let check_type = |text: &str, types: &[&str]| environment.compile(text).unwrap().check_result_type(types);
    assert_eq!(check_type("object.spec.replicas > 1", &["bool"]), Ok(()));
    assert_eq!(check_type("object.spec.paused", &["bool"]), Err("must evaluate to bool but got dyn".to_owned()));
    assert_eq!(check_type("null", &["string", "null_type"]), Ok(()));

    assert!(environment.compile("request.user").unwrap_err().contains("undefined field 'user'"));
}

#[test]
fn optional_index_of_null_is_empty() {
    assert_all_true(&[
        "!a[?0].hasValue()",
        "object.metadata.annotations[?'team'].orValue('none') == 'none'",
        "object.metadata.?annotations['team'].orValue('none') == 'none'",
    ]);
    assert_all_fail(&[("object.metadata.annotations['team']", "no such key: team")]);
}

#[test]
fn lists_may_mix_types_at_any_depth_of_a_format_call() {
    assert_all_true(&["'%s'.format([['a', object.metadata.name].join('/')]) == 'a/web'"]);
}
