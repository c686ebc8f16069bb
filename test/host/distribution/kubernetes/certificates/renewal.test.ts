import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { createAuthority, sign } from '../../../../../lab/kubernetes/pki.ts'
import type { DistributionSpec } from '../../../../../src/core/plan/specs.ts'
import { InvalidCertificateWatch } from '../../../../../src/host/distribution/kubernetes/certificates/invalid-certificate-watch.ts'
import { CertificateRenewal } from '../../../../../src/host/distribution/kubernetes/certificates/renewal.ts'
import type { ServiceManager } from '../../../../../src/host/distribution/service/service.ts'
import { putFile, useEmptyDirectory } from '../../../../directories.ts'
import { linesOf, putScript, stubPath } from '../../faults.ts'
import { k3sOrder } from '../../k3s/fixtures.ts'

const DAY_MS = 24 * 60 * 60 * 1_000

const data = useEmptyDirectory()
let commands: string[]
let succeeds: boolean
beforeEach(() => {
  commands = []
  succeeds = true
})

/** Issues a certificate, as k3s does at start-up. */
async function start(file = 'server/tls/client-admin.crt'): Promise<void> {
  const { crt } = await sign(await createAuthority('ca'), { commonName: 'admin', uses: ['client'] })
  putFile(join(data, file), crt)
}

function renewalOf(order: DistributionSpec | null, manager: ServiceManager = 'systemd') {
  const renewal = new CertificateRenewal({
    serviceManager: manager,
    socketPath: '/run/muster.sock',
    spec: () => order,
    dataDirectoryOf: () => data,
    log: () => undefined,
    run: async (args) => {
      commands.push(args.join(' '))
      return succeeds
    },
  })
  return async (days: number): Promise<string | undefined> => {
    await renewal.reconcile(Date.now() + days * DAY_MS)
    return commands.shift()
  }
}

describe('expiring k3s certificates', () => {
  it('are renewed on a server by restarting k3s as a guarded command', async () => {
    await start()
    const commandAfter = renewalOf(k3sOrder())
    expect(await commandAfter(0)).toBeUndefined()
    expect(await commandAfter(318)).toBeUndefined()
    succeeds = false
    expect(await commandAfter(325)).toMatch(
      / run --socket \/run\/muster\.sock .*its certificates expire soon -- systemctl restart k3s$/,
    )
    expect(await commandAfter(326)).not.toContain('--accept-downtime')
    expect(await commandAfter(340)).toContain(' --accept-downtime -- systemctl restart k3s')
  })

  it('cause no second k3s restart if the first restart did not renew the certificates', async () => {
    await start()
    const commandAfter = renewalOf(k3sOrder())
    expect(await commandAfter(330)).toBeDefined()
    expect(await commandAfter(331)).toBeUndefined()
    await start()
    expect(await commandAfter(332)).toBeDefined()
  })

  it('are renewed on an agent by a restart without the disruption lock', async () => {
    await start('agent/client-kubelet.crt')
    expect(await renewalOf(k3sOrder({ role: 'agent' }))(330)).toBe('systemctl restart k3s-agent')
    expect(await renewalOf(k3sOrder({ role: 'agent' }), 'openrc')(330)).toBe('rc-service k3s-agent restart')
  })

  it('cause no scheduled k3s restart if the certificates have already expired, k3s is stopped, or the machine has no service manager', async () => {
    await start()
    expect(await renewalOf(k3sOrder())(400)).toBeUndefined()
    expect(await renewalOf(null)(330)).toBeUndefined()
    expect(await renewalOf(k3sOrder({ action: 'stop' }))(330)).toBeUndefined()
    expect(await renewalOf(k3sOrder(), 'own')(330)).toBeUndefined()
  })
})

describe('Kubernetes certificates that a clock change has made invalid', () => {
  const SERVER = { kind: 'k3s', role: 'server' } as const
  const inDays = (days: number): number => Date.now() + days * DAY_MS

  it.each([
    ['ahead', 400],
    ['back', -400],
  ])('trigger a Kubernetes restart if the clock has jumped 400 days %s', async (_, days) => {
    await start('pki/admin.crt')
    const k0s = { kind: 'k0s', role: 'server' } as const
    const watch = new InvalidCertificateWatch(data)
    await watch.recordStart(k0s)
    expect(await watch.mustRestart(k0s, inDays(360))).toBe(false)
    expect(await watch.mustRestart(k0s, inDays(days))).toBe(true)
  })

  it('cause no restart if the certificates had already expired when Kubernetes started, because Kubernetes renews certificates at startup', async () => {
    await start()
    const watch = new InvalidCertificateWatch(data)
    await watch.recordStart(SERVER, inDays(400))
    expect(await watch.mustRestart(SERVER, inDays(400))).toBe(false)
  })

  it('trigger a Kubernetes restart if the clock moves from before their validity period to after their expiry', async () => {
    await start()
    const watch = new InvalidCertificateWatch(data)
    await watch.recordStart(SERVER, inDays(-400))
    expect(await watch.mustRestart(SERVER, inDays(0))).toBe(false)
    expect(await watch.mustRestart(SERVER, inDays(400))).toBe(true)
  })

  it('cause at most one Kubernetes restart every ten minutes on an agent', async () => {
    const agent = { kind: 'k3s', role: 'agent' } as const
    const watch = new InvalidCertificateWatch(data)
    const restarts: boolean[] = []
    for (const minutes of [0, 1, 9, 10]) {
      await watch.recordStart(agent, inDays(400))
      await start('agent/client-kubelet.crt')
      restarts.push(await watch.mustRestart(agent, inDays(400), minutes * 60_000))
    }
    expect(restarts).toEqual([true, false, false, true])
  })
})

it('the hourly certificate renewal continues after an unreadable certificate and after a failed restart', async () => {
  const certificate = join(data, 'agent/client-kubelet.crt')
  const pem = (await sign(await createAuthority('ca'), { commonName: 'ada', uses: ['client'] })).crt
  const systemctl = putScript(join(data, 'bin/systemctl'), 'echo "$*" >>"$0.calls"; [ -e "$0.works" ]')
  stubPath(join(data, 'bin'))
  vi.useFakeTimers({
    now: Date.now() + 340 * DAY_MS,
    toFake: ['Date', 'setTimeout', 'clearTimeout'],
    fakeNodeBuiltins: true,
  })
  const stopping = new AbortController()
  onTestFinished(() => {
    stopping.abort()
    vi.useRealTimers()
  })

  let logged = Promise.withResolvers<string>()
  const renewal = new CertificateRenewal({
    serviceManager: 'systemd',
    socketPath: join(data, 'muster.sock'),
    spec: () => k3sOrder({ role: 'agent' }),
    dataDirectoryOf: () => data,
    log: (_level, event) => void (event.endsWith('renewed') && logged.resolve(event)),
  })
  const afterAnHour = async (): Promise<string> => {
    logged = Promise.withResolvers()
    await vi.advanceTimersByTimeAsync(0)
    vi.advanceTimersByTime(DAY_MS / 24)
    return logged.promise
  }

  putFile(join(certificate, 'in-the-way'), '')
  void renewal.runHourly(stopping.signal)
  expect(await afterAnHour()).toBe('certificates.not-renewed')
  rmSync(certificate, { recursive: true })
  putFile(certificate, pem)
  expect(await afterAnHour()).toBe('certificates.not-renewed')
  putFile(`${systemctl}.works`, '')
  expect(await afterAnHour()).toBe('certificates.renewed')
  expect(linesOf(`${systemctl}.calls`)).toEqual(['restart k3s-agent', 'restart k3s-agent'])
})
