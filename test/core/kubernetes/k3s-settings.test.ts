/** Tests the rules by which k3s combines its variables, files and arguments. test/k3s compares them with k3s itself. */
import { expect, test } from 'vitest'
import { type K3sInput, k3sSettings } from '../../../src/core/kubernetes/k3s-settings.ts'
import { parseK3sConfigFile } from '../../../src/host/distribution/k3s/parse-config-file.ts'

const server = (args: string[], texts: string[] = [], env: K3sInput['env'] = {}) =>
  k3sSettings({
    role: 'server',
    args,
    env,
    files: texts.map((text, index) => parseK3sConfigFile(`${index}.yaml`, text)),
  })

test('an argument overrides a file, which overrides a variable', () => {
  const env = { K3S_NODE_NAME: 'variable' }

  expect(server([], [], env).value('node-name')).toBe('variable')
  expect(server([], ['node-name: file'], env).value('node-name')).toBe('file')
  expect(server(['-node-name', 'argument'], ['node-name: file'], env).value('node-name')).toBe('argument')
})

test('a later file replaces a list unless it appends, and arguments always append', () => {
  expect(server(['--tls-san=c,d'], ['tls-san: [a]', 'tls-san: b']).items('tls-san')).toEqual(['b', 'c', 'd'])
  expect(server([], ['tls-san: [a]', 'tls-san+: b']).items('tls-san')).toEqual(['a', 'b'])
  expect(server([], ['tls-san: [a]', 'tls-san: []']).items('tls-san')).toEqual([])
})

test('appending to a scalar replaces it, and a short key sets the long flag', () => {
  const settings = server([], ['flannel-iface: muster0', 'flannel-iface+: eth0\nd: /data'])

  expect(settings.effective('flannel-iface')).toEqual([
    { flag: 'flannel-iface', value: 'eth0', origin: { kind: 'file', path: '1.yaml', key: 'flannel-iface+' } },
  ])
  expect(settings.value('data-dir')).toBe('/data')
})

test('a key without a value sets the empty text, but appends nothing', () => {
  expect(server([], ['node-name: a', 'node-name:']).value('node-name')).toBe('')
  expect(server([], ['node-name: a', 'node-name+:']).value('node-name')).toBe('a')
  expect(server([], ['tls-san:', 'tls-san+: a']).items('tls-san')).toEqual(['a'])
})

test('a word after a switch hides all later arguments', () => {
  const settings = server(['--etcd-expose-metrics', 'false', '--cluster-init'])

  expect([settings.isOn('etcd-expose-metrics'), settings.isOn('cluster-init')]).toEqual([true, false])
  expect(settings.mistakes).toEqual([
    { kind: 'ends-flags', flag: 'etcd-expose-metrics', origin: { kind: 'argument', index: 1 } },
  ])
})

test.each([
  [['--', '--debug'], 'ends-flags'],
  [['--disable'], 'no-value'],
  [['--disable', '--debug'], 'flag-as-value'],
  [['--debug=yes'], 'not-boolean'],
  [['---debug'], 'bad-syntax'],
  [['--no-such-flag=1'], 'unknown-flag'],
])('%j is a mistake of the kind %s', (args, kind) => {
  const settings = server(args)

  expect(settings.mistakes.map((mistake) => mistake.kind)).toEqual([kind])
  expect(settings.isOn('debug')).toBe(false)
})

test('switches accept the Booleans of Go in arguments, and those of YAML 1.1 in files', () => {
  expect(server(['--selinux=1']).value('selinux')).toBe('true')
  expect(server(['--selinux=F'], ['selinux: true']).value('selinux')).toBe('false')
  expect(server([], ['selinux: yes']).value('selinux')).toBe('true')
  expect(server([], [], { K3S_SELINUX: '' }).value('selinux')).toBe('false')
})

test('the last value for a component applies, with or without dashes', () => {
  const settings = server(['--kubelet-arg', '--max-pods=50'], ['kubelet-arg: [max-pods=20, fail-swap-on]'])

  expect(settings.componentValue('kubelet-arg', 'max-pods')).toBe('50')
  expect(settings.componentValue('kubelet-arg', 'fail-swap-on')).toBe('true')
  expect(settings.componentValue('kubelet-arg', 'pods')).toBeNull()
  expect(settings.mistakes).toEqual([])
})

test('only the first document of a file counts, and a key may be repeated', () => {
  expect(server([], ['disable: a\ndisable+: b\n---\ndisable: c']).items('disable')).toEqual(['a', 'b'])
})

test('an empty file sets nothing, and a file that is no map is refused', () => {
  expect(server([], ['', '# comment\n', '---\n']).assignments).toEqual([])
  expect(() => server([], ['- disable'])).toThrow('must be a YAML map')
})
