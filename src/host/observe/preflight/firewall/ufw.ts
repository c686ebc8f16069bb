/** Reads the rules of ufw. */
import { readTextOrNull } from '../../../base/files/read.ts'
import { runProgram } from '../../../base/run-program.ts'
import type { Firewall, Rule, Traffic } from './rules.ts'

const POLICIES = [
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
  const [saved, defaults] = ok
    ? ['/etc/ufw/user.rules', '/etc/default/ufw'].map((path) => readTextOrNull(path))
    : []
  return { name: 'ufw', rules: saved && defaults ? ufwRules(saved, defaults) : null, reload: [] }
}

function command({ direction, port, device, from, to }: Traffic, action: string): string {
  const out = direction === 'out' ? 'out ' : ''
  const range = from === undefined ? `to ${to}` : `from ${from}`
  const what = device === undefined ? out + (port ?? range) : `${out || 'in '}on ${device}`
  return `ufw ${direction === 'routed' ? 'route ' : ''}${action} ${what}`
}

function ufwRules(saved: string, defaults: string): Rule[] {
  const range = (text?: string): string | undefined => (text === '0.0.0.0/0' ? undefined : text)
  const rules = [...saved.matchAll(/^### tuple ### (.*?)(?: comment=.*)?$/gm)].flatMap(
    ([, line = '']): Rule[] => {
      const [action = '', protocol, ports = '', to, sourcePort, from, ...rest] = line.split(' ')
      const [, side, device] = /^(in|out)(?:_([^!]+))?/.exec(rest.at(-1) ?? '') ?? []
      if (sourcePort !== 'any') return []
      const numbers = ports.replace('any', '1:65535').split(',')
      return [
        {
          allows: /allow|limit/.test(action),
          direction: action.startsWith('route:') ? 'routed' : side === 'out' ? 'out' : 'in',
          ports:
            ports === 'any' && protocol === 'any' ? undefined : numbers.map((each) => `${each}/${protocol}`),
          device,
          from: range(from),
          to: range(to),
          // ufw does not prepend a rule while it has one for the same traffic. The first two commands remove that rule.
          fix: (traffic) => ['allow', 'delete allow', 'prepend allow'].map((each) => command(traffic, each)),
        },
      ]
    },
  )
  const fix = (traffic: Traffic): string[] => [command(traffic, 'allow')]

  const accepts = (chain: string): boolean =>
    new RegExp(`^DEFAULT_${chain}_POLICY="?ACCEPT`, 'm').test(defaults)

  return [
    // ufw's before.rules admit mDNS.
    { allows: true, direction: 'in', ports: ['5353/udp'], fix },
    ...rules,
    ...POLICIES.map(([direction, chain]) => ({ allows: accepts(chain), direction, fix })),
  ]
}
