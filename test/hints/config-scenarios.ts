/**
 * Scenarios for configuration warnings. Each writes a file with a typical mistake, and then fixes it as the hint says.
 */
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ProblemRow } from '../../src/core/base/problem.ts'
import { EDGEVPN, EDGEVPN_YAML, read, TOKEN } from '../config/config-files.ts'
import type { HintMachine, HintScenarios } from './scenarios.ts'

type Fix = string | ((hint: string, machine: HintMachine) => unknown)

/**
 * Builds a scenario that edits the configuration.
 * @param remedy the file's new text, or a function that fixes the problem
 * @param beside other files by name, with text and mode. `ROOT` in the configuration stands for their directory.
 * @param lasting an unrelated warning that the fix does not clear, and that the scenario ignores
 */
const edited =
  (
    before: string,
    remedy: Fix,
    beside: Readonly<Record<string, readonly [string, number]>> = {},
    lasting?: ProblemRow,
  ) =>
  (machine: HintMachine) => {
    const { root } = machine
    const file = join(root, 'muster.yaml')
    const write = (text: string): void => writeFileSync(file, text.replaceAll('ROOT', root), { mode: 0o600 })
    // muster does not warn about a world-readable file inside a private directory.
    chmodSync(root, 0o755)
    write(before)
    for (const [name, [text, mode]] of Object.entries(beside)) {
      writeFileSync(join(root, name), text)
      chmodSync(join(root, name), mode)
    }
    return {
      problems: async () => read([file], { root }).warnings.filter(({ code }) => code !== lasting),
      follow: (hint: string) => (typeof remedy === 'string' ? write(remedy) : remedy(hint, machine)),
    }
  }

const muster = (keys = ''): string => `#cloud-config\nmuster: {token: ${TOKEN}, ${keys}}\n`
const kairos = (keys = '', token = TOKEN): string =>
  `#cloud-config\np2p: {network_token: ${token}, ${keys}}\n`
const edgevpn = (token: string): string => `${kairos('', token)}muster: {expect: 3}\n`

const runHint: Fix = (hint, { run }) => run(hint)
const rewrite =
  (name: string, text: string): Fix =>
  (_, { root }) =>
    writeFileSync(join(root, name), text)

const BUCKET = muster('backups: {s3: "https://s3.example.org/backups", s3_credentials_file: ROOT/keys}')
const KEYS = 'aws_access_key_id = a\naws_secret_access_key = b\n'
const WEAK = Buffer.from(EDGEVPN_YAML.replace(/(key|room|rendezvous|mdns): \w+/g, '$1: a')).toString('base64')
const NAMESPACE = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n'
const zone = (value: string): string =>
  `## template: jinja\n${muster(`distribution: {args: ["--node-label=zone=${value}"]}`)}`

export const CONFIG_SCENARIOS: HintScenarios = {
  'config.address-ipv6': edited(muster('address: "2001:db8::10"'), muster('address: 192.0.2.10')),
  'config.backup-keys': edited(BUCKET, rewrite('keys', KEYS), { keys: ['aws_access_key_id = a\n', 0o600] }),
  'config.cut-token': edited(edgevpn(EDGEVPN.slice(0, 300)), edgevpn(EDGEVPN), {}, 'config.edgevpn-token'),
  'config.edgevpn-token': edited(edgevpn(EDGEVPN), kairos()),
  'config.ignored': edited(kairos('auto: {enable: false}'), kairos()),
  'config.manifest': edited(
    muster('distribution: {manifests: [shop.yaml]}'),
    rewrite('shop.yaml', NAMESPACE),
    {
      'shop.yaml': [`${NAMESPACE}kind: Namespace\n`, 0o600],
    },
  ),
  'config.minimum-nodes': edited(kairos('', EDGEVPN), edgevpn(EDGEVPN), {}, 'config.edgevpn-token'),
  'config.no-program': edited(
    muster('os: {slots: exec, exec: ROOT/slots}'),
    (_, { root, run }) => run(`chmod +x ${root}/slots`),
    { slots: ['#!/bin/sh\n', 0o644] },
  ),
  'config.one-lan': edited(kairos('disable_dht: false'), kairos()),
  'config.proxy': (machine) => {
    mkdirSync(join(machine.root, 'etc'), { recursive: true })
    const fix = rewrite('etc/environment', 'https_proxy=http://proxy.example:3128\n')
    return edited(muster(), fix, { 'etc/environment': ['https_proxy=socks5://proxy.example\n', 0o644] })(
      machine,
    )
  },
  'config.public-range': edited(muster('vpn: {cidr: 44.0.0.0/16}'), muster('vpn: {cidr: 172.20.0.0/16}')),
  'config.role': edited(kairos('role: master'), `${kairos()}muster: {server_preference: prefer}\n`),
  'config.secret-in-plan': edited(muster('distribution: {args: [--etcd-s3-secret-key=hunter2]}'), muster()),
  'config.secret-readable': edited(BUCKET, runHint, { keys: [KEYS, 0o644] }),
  'config.servers': edited(muster('servers: 5'), muster('servers: auto')),
  'config.template': edited(zone('{{ v1.zone }}'), zone('north')),
  'config.token-readable': edited('muster: {token_file: ROOT/token}\n', runHint, { token: [TOKEN, 0o644] }),
  'config.vpn': edited(kairos('vpn: {use: false}'), kairos('vpn: {create: false}')),
  'config.weak-token': edited(edgevpn(WEAK), kairos()),
  'listen.ingress': edited(
    muster('listen: ["0.0.0.0:443"]'),
    muster('listen: ["0.0.0.0:443"], distribution: {args: ["--disable=traefik"]}'),
  ),
}
