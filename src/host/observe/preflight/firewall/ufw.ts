/** Reads the rules of ufw. */
import { readTextOrNull } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import type { Firewall, Rule, Traffic } from './rules.ts'

const DEFAULT_POLICY_CHAINS = [
  ['in', 'INPUT'],
  ['out', 'OUTPUT'],
  ['routed', 'FORWARD'],
] as const

/** Returns null if ufw is not active. */
export async function readUfw(): Promise<Firewall | null> {
  if (!/^ENABLED="?yes/im.test(readTextOrNull('/etc/ufw/ufw.conf') ?? '')) return null

  const { ok, stdout } = await runProgram('/usr/sbin/ufw', ['status'], {
    env: { LC_ALL: 'C' },
    timeoutMs: 30_000,
  })
  if (stdout.includes('Status: inactive')) return null

  const [userRules, defaults] = ok
    ? ['/etc/ufw/user.rules', '/etc/default/ufw'].map((path) => readTextOrNull(path))
    : []
  return { name: 'ufw', rules: userRules && defaults ? parseUfwRules(userRules, defaults) : null, reload: [] }
}

function ufwCommand({ direction, port, device, from, to }: Traffic, action: string): string {
  const outPrefix = direction === 'out' ? 'out ' : ''
  const range = from === undefined ? `to ${to}` : `from ${from}`
  const selector = device === undefined ? outPrefix + (port ?? range) : `${outPrefix || 'in '}on ${device}`
  return `ufw ${direction === 'routed' ? 'route ' : ''}${action} ${selector}`
}

const rangeOrAny = (text?: string): string | undefined => (text === '0.0.0.0/0' ? undefined : text)

/** Parses one `### tuple ###` line of user.rules. A rule for a specific source port is ignored. */
function parseRuleTuple(line: string): Rule[] {
  const [action = '', protocol, ports = '', to, sourcePort, from, ...otherFields] = line.split(' ')
  const [, side, device] = /^(in|out)(?:_([^!]+))?/.exec(otherFields.at(-1) ?? '') ?? []
  if (sourcePort !== 'any') return []

  const localDirection = side === 'out' ? 'out' : 'in'
  const matchesAllPorts = ports === 'any' && protocol === 'any'
  const portRanges = ports.replace('any', '1:65535').split(',')
  return [
    {
      allows: /allow|limit/.test(action),
      direction: action.startsWith('route:') ? 'routed' : localDirection,
      ports: matchesAllPorts ? undefined : portRanges.map((portRange) => `${portRange}/${protocol}`),
      device,
      from: rangeOrAny(from),
      to: rangeOrAny(to),
      // ufw does not prepend a rule while it has one for the same traffic. The first two commands remove that rule.
      fix: (traffic) =>
        ['allow', 'delete allow', 'prepend allow'].map((ufwAction) => ufwCommand(traffic, ufwAction)),
    },
  ]
}

function parseUfwRules(userRules: string, defaults: string): Rule[] {
  const rules = [...userRules.matchAll(/^### tuple ### (.*?)(?: comment=.*)?$/gm)].flatMap(([, line = '']) =>
    parseRuleTuple(line),
  )
  const fix = (traffic: Traffic): string[] => [ufwCommand(traffic, 'allow')]

  const acceptsByDefault = (chain: string): boolean =>
    new RegExp(`^DEFAULT_${chain}_POLICY="?ACCEPT`, 'm').test(defaults)

  return [
    // ufw's before.rules admit mDNS.
    { allows: true, direction: 'in', ports: ['5353/udp'], fix },
    ...rules,
    ...DEFAULT_POLICY_CHAINS.map(([direction, chain]) => ({
      allows: acceptsByDefault(chain),
      direction,
      fix,
    })),
  ]
}
