/** Tests `muster doctor` against the real ufw and firewalld. */
import { expect, it } from 'vitest'
import { until } from '../../lab/machines/until.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import type { ReportedProblem } from '../../src/core/base/problem.ts'
import type { CheckResult } from '../../src/host/observe/preflight/environment.ts'
import { tokenFor } from '../config/config-files.ts'
import { expectCloudInitDone, readyStatus, shell, useCloud, WAIT } from './helpers.ts'

const cloud = useCloud()

async function problemsOf(
  machine: DebianMachine,
  check: string,
  command = 'muster doctor',
): Promise<readonly ReportedProblem[] | undefined> {
  const { checks }: { checks: CheckResult[] } = JSON.parse(await shell(machine, `${command} --json || true`))
  return checks.find(({ name }) => name === check)?.problems
}

async function expectFixedByHint(machine: DebianMachine, blocked: RegExp, command?: string): Promise<void> {
  const [problem] = (await problemsOf(machine, 'firewall', command)) ?? []
  expect(problem).toMatchObject({
    code: 'firewall.blocks',
    severity: 'error',
    message: expect.stringMatching(blocked),
  })
  await shell(machine, problem?.hint.split('`')[1] ?? 'false')
  expect(await problemsOf(machine, 'firewall', command)).toEqual([])
}

it.each([
  {
    name: 'ufw',
    start: 'ufw --force enable',
    openPorts: 'ufw allow 7000:8000/tcp; ufw allow proto udp to any port 7946,51871 comment mesh',
    forbid: 'ufw deny 9000/udp; ufw default deny outgoing',
    stop: 'ufw disable',
  },
  {
    name: 'firewalld',
    // The lab's kernel may lack the `fib` expression of nftables.
    start:
      'sed -i s/^IPv6_rpfilter=.*/IPv6_rpfilter=no/ /etc/firewalld/firewalld.conf; systemctl restart firewalld',
    openPorts: `firewall-cmd --permanent --add-service=mdns
      firewall-cmd --permanent --add-port=7000-8000/tcp --add-port=7946/udp --add-port=51871/udp; firewall-cmd --reload`,
    forbid: `firewall-cmd --permanent --add-rich-rule='rule port port=9000 protocol=udp drop'; firewall-cmd --reload`,
    stop: 'systemctl stop firewalld',
  },
])(
  '`muster doctor` reports that $name blocks cluster traffic, and suggests commands that fix the firewall rules',
  async ({ name, start, openPorts, forbid, stop }) => {
    const block = `muster:\n  token: ${tokenFor(2)}\n`
    const boot = async (keys: string): Promise<DebianMachine> =>
      cloud().boot({
        userData: await cloud().userData(`#cloud-config\n${keys}${block}  distribution: {kind: none}\n`),
        machineId: '',
      })
    const firewalled = await boot(`packages: [${name}]\nruncmd: ["${start}"]\n`)
    await expectCloudInitDone(firewalled)
    expect((await problemsOf(firewalled, 'firewall'))?.[0]?.message).toMatch(/7946\/tcp.*51871\/udp.*muster0/)
    await shell(firewalled, openPorts)
    const other = await boot('')
    await readyStatus(other, 2)

    const pathErrors = async (): Promise<unknown> =>
      (await problemsOf(other, `way to ${firewalled.name}`))?.filter(({ severity }) => severity === 'error')
    await until(
      'the status reports the blocked mesh',
      async () => (await readyStatus(other, 2)).problems.some(({ code }) => code === 'firewall.mesh'),
      WAIT,
    )
    expect(await pathErrors()).toMatchObject([{ code: 'firewall.mesh' }])
    await expectFixedByHint(firewalled, /blocks the mesh \(muster0\)$/)
    expect(await pathErrors()).toEqual([])

    const custom = `${block}  vpn: {port: 9000}\n  distribution: {args: [--cluster-cidr=172.20.0.0/16]}\n`
    await shell(firewalled, `cat >/srv/k3s.yaml; systemctl stop muster; ${forbid}`, custom)
    const doctor = 'muster doctor --config /srv/k3s.yaml'
    await expectFixedByHint(firewalled, /9000\/udp.*pods \(172\.20\.0\.0\/16\)/, doctor)
    expect(await problemsOf(firewalled, 'firewall', `setpriv --reuid anna ${doctor}`)).toMatchObject([
      { code: 'firewall.unknown' },
    ])
    await shell(firewalled, stop)
    expect(await problemsOf(firewalled, 'firewall')).toBeUndefined()
  },
)
