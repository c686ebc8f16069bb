/** Reads the runtime zones of firewalld. Policies and direct rules are not read. */
import { existsSync } from 'node:fs'
import { shellQuoted } from '../../../../core/base/shell-quoted.ts'
import { type ProgramOutcome, runProgram } from '../../../base/run-program.ts'
import type { Firewall, Rule, Traffic } from './rules.ts'

const NOT_RUNNING = 252
const CHANGE = 'firewall-cmd --permanent'

const query = (option: string): Promise<ProgramOutcome> =>
  runProgram('firewall-cmd', [option], { env: { LC_ALL: 'C' }, timeoutMs: 30_000 })

/** Returns the words of a line such as `  ports: 22/tcp 80/tcp`. */
const field = (text: string, name: string): string[] =>
  new RegExp(`^ +${name}:(.*)`, 'm').exec(text)?.[1]?.match(/\S+/g) ?? []

const nameOf = (zone: string): string => zone.split(/\s/, 1).join()

/** Returns null if firewalld is not running. */
export async function readFirewalld(): Promise<Firewall | null> {
  const [standard, listing] = await Promise.all([query('--get-default-zone'), query('--list-all-zones')])
  if (listing.exitCode === NOT_RUNNING || (!listing.ok && !existsSync('/run/firewalld'))) return null
  const firewall = { name: 'firewalld', reload: ['firewall-cmd --reload'] } as const
  if (!standard.ok || !listing.ok) return { ...firewall, rules: null }
  const zones = listing.stdout.split(/^(?=\S)/m)
  const bound = await Promise.all([
    ...zones.flatMap((zone) => field(zone, 'sources').map((from) => zoneRules(zone, { from }))),
    ...zones.flatMap((zone) => field(zone, 'interfaces').map((device) => zoneRules(zone, { device }))),
    ...zones.filter((zone) => nameOf(zone) === standard.stdout).map((zone) => zoneRules(zone, {})),
  ]).catch(() => null)
  return { ...firewall, rules: bound?.flat() ?? null }
}

/** Throws if the query fails, because the service's ports would otherwise look closed. */
async function portsOf(service: string): Promise<string[]> {
  const { ok, stdout, why } = await query(`--info-service=${service}`)
  if (!ok) throw new Error(why)
  return field(stdout, 'ports')
}

/** Returns only incoming rules, because a zone that accepts all traffic also forwards it. */
async function zoneRules(zone: string, binding: Pick<Rule, 'from' | 'device'>): Promise<Rule[]> {
  const change = `${CHANGE} --zone=${nameOf(zone)}`

  const fix = ({ port, device, from }: Traffic): string[] => [
    port !== undefined
      ? `${change} --add-port=${port}`
      : `${CHANGE} --zone=trusted ${device === undefined ? `--change-source=${from}` : `--change-interface=${device}`}`,
  ]

  const base = { ...binding, direction: 'in', fix } as const
  const rich: Rule[] = []
  for (const [text, action] of zone.matchAll(/(?<=^\s+)rule .* (accept|reject|drop)\b.*/gm)) {
    if (/"ipv6"| NOT |icmp-type|source-port|protocol value/.test(text)) continue
    const service = /service name="(.*?)"/.exec(text)?.[1]
    const port = /port port="(.*?)" protocol="(.*?)"/.exec(text)?.slice(1).join('/')
    rich.push({
      ...base,
      allows: action === 'accept',
      from: /source \w+="(.*?)"/.exec(text)?.[1] ?? binding.from,
      to: /destination \w+="(.*?)"/.exec(text)?.[1],
      ports: service !== undefined ? await portsOf(service) : port === undefined ? undefined : [port],
      fix: (traffic) => [
        ...(traffic.port === undefined ? [] : [`${change} --remove-rich-rule=${shellQuoted(text)}`]),
        ...fix(traffic),
      ],
    })
  }
  const services = await Promise.all(field(zone, 'services').map(portsOf))
  const [target] = field(zone, 'target')
  return [
    ...rich.sort((a, b) => Number(a.allows) - Number(b.allows)),
    { ...base, allows: true, ports: [...field(zone, 'ports'), ...services.flat()] },
    { ...base, allows: target === 'ACCEPT' },
  ]
}
