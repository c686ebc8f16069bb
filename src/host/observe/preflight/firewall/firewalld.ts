/** Reads the runtime zones of firewalld. Policies and direct rules are not read. */
import { existsSync } from 'node:fs'
import { shellQuoted } from '../../../../core/base/shell-quoted.ts'
import { type ProgramOutcome, runProgram } from '../../../base/run-program.ts'
import type { Firewall, Rule, Traffic } from './rules.ts'

const EXIT_NOT_RUNNING = 252
const PERMANENT_COMMAND = 'firewall-cmd --permanent'

const queryFirewalld = (option: string): Promise<ProgramOutcome> =>
  runProgram('firewall-cmd', [option], { env: { LC_ALL: 'C' }, timeoutMs: 30_000 })

/** Returns the words of a line such as `  ports: 22/tcp 80/tcp`. */
const fieldValues = (text: string, name: string): string[] =>
  new RegExp(`^ +${name}:(.*)`, 'm').exec(text)?.[1]?.match(/\S+/g) ?? []

const zoneName = (zone: string): string => zone.split(/\s/, 1).join()

/** Returns null if firewalld is not running. */
export async function readFirewalld(): Promise<Firewall | null> {
  const [defaultZone, listing] = await Promise.all([
    queryFirewalld('--get-default-zone'),
    queryFirewalld('--list-all-zones'),
  ])
  if (listing.exitCode === EXIT_NOT_RUNNING || (!listing.ok && !existsSync('/run/firewalld'))) return null

  const firewall = { name: 'firewalld', reload: ['firewall-cmd --reload'] } as const
  if (!defaultZone.ok || !listing.ok) return { ...firewall, rules: null }

  const zones = listing.stdout.split(/^(?=\S)/m)
  const rulesByBinding = await Promise.all([
    ...zones.flatMap((zone) => fieldValues(zone, 'sources').map((from) => zoneRules(zone, { from }))),
    ...zones.flatMap((zone) => fieldValues(zone, 'interfaces').map((device) => zoneRules(zone, { device }))),
    ...zones.filter((zone) => zoneName(zone) === defaultZone.stdout).map((zone) => zoneRules(zone, {})),
  ]).catch(() => null)
  return { ...firewall, rules: rulesByBinding?.flat() ?? null }
}

/** Throws if the query fails, because the service's ports would otherwise look closed. */
async function servicePorts(service: string): Promise<string[]> {
  const { ok, stdout, why: reason } = await queryFirewalld(`--info-service=${service}`)
  if (!ok) throw new Error(reason)
  return fieldValues(stdout, 'ports')
}

/** Returns only incoming rules, because a zone that accepts all traffic also forwards it. */
async function zoneRules(zone: string, binding: Pick<Rule, 'from' | 'device'>): Promise<Rule[]> {
  const zoneCommand = `${PERMANENT_COMMAND} --zone=${zoneName(zone)}`

  const fix = ({ port, device, from }: Traffic): string[] => [
    port !== undefined
      ? `${zoneCommand} --add-port=${port}`
      : `${PERMANENT_COMMAND} --zone=trusted ${device === undefined ? `--change-source=${from}` : `--change-interface=${device}`}`,
  ]

  const baseRule = { ...binding, direction: 'in', fix } as const
  const richRules: Rule[] = []
  for (const [text, action] of zone.matchAll(/(?<=^\s+)rule .* (accept|reject|drop)\b.*/gm)) {
    if (/"ipv6"| NOT |icmp-type|source-port|protocol value/.test(text)) continue
    const service = /service name="(.*?)"/.exec(text)?.[1]
    const port = /port port="(.*?)" protocol="(.*?)"/.exec(text)?.slice(1).join('/')
    const listedPorts = port === undefined ? undefined : [port]

    richRules.push({
      ...baseRule,
      allows: action === 'accept',
      from: /source \w+="(.*?)"/.exec(text)?.[1] ?? binding.from,
      to: /destination \w+="(.*?)"/.exec(text)?.[1],
      ports: service === undefined ? listedPorts : await servicePorts(service),
      fix: (traffic) => [
        ...(traffic.port === undefined ? [] : [`${zoneCommand} --remove-rich-rule=${shellQuoted(text)}`]),
        ...fix(traffic),
      ],
    })
  }

  const services = await Promise.all(fieldValues(zone, 'services').map(servicePorts))
  const [target] = fieldValues(zone, 'target')
  return [
    // Rich rules that deny come before those that allow.
    ...richRules.sort((a, b) => Number(a.allows) - Number(b.allows)),
    { ...baseRule, allows: true, ports: [...fieldValues(zone, 'ports'), ...services.flat()] },
    { ...baseRule, allows: target === 'ACCEPT' },
  ]
}
