import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { parse, stringify } from 'yaml'
import { freePort } from '../../lab/machines/free-port.ts'
import { nodeId } from '../../src/core/base/ids.ts'
import { startDashboardServer } from '../../src/features/dashboard/server.ts'
import { createMetrics } from '../../src/host/observe/metrics/metrics.ts'
import { useSharedDirectory } from '../directories.ts'
import { eventually } from '../eventually.ts'
import { busyStatus } from '../features/dashboard/busy.ts'
import { FakeDaemon } from '../host/api/fixtures.ts'

const CONFIG = join(import.meta.dirname, '../../config/prometheus')

interface Rule {
  readonly alert: string
  readonly expr: string
}
const rules = (
  parse(readFileSync(join(CONFIG, 'alerts.yaml'), 'utf8')) as { groups: { rules: Rule[] }[] }
).groups.flatMap((group) => group.rules)
interface Panel {
  readonly title: string
  readonly targets: readonly { readonly expr: string }[]
}
const { panels } = JSON.parse(readFileSync(join(CONFIG, 'board.json'), 'utf8')) as { panels: Panel[] }

/** A daemon with every kind of problem, so that every metric is present. */
class UnhealthyDaemon extends FakeDaemon {
  override metrics(): Promise<string> {
    const traffic = this.status().nodes.map(({ id }) => ({
      id: nodeId(id),
      handshakeS: 1_000,
      receivedBytes: 5,
      sentBytes: 6,
    }))
    const { problems, ...status } = this.status()
    const ofBackups = [
      'backup.not-copied.s3://shop',
      'volume.not-off-site.shop/till',
      'volume.damaged.shop/till',
    ].map((code) => ({ ...(problems[0] ?? expect.fail()), code, severity: 'warning' as const }))
    return createMetrics().text({
      version: '1.2.3',
      status: { ...status, problems: [...problems, ...ofBackups] },
      traffic,
    })
  }
}

describe('a real Prometheus', () => {
  const directory = useSharedDirectory()
  const closing: (() => unknown)[] = []
  let at = ''
  const ask = async (path: string) => {
    const answer = await fetch(`${at}/api/v1/${path}`)
    return (await answer.json()) as { status: string; data: Record<string, never> }
  }

  beforeAll(async () => {
    const port = await freePort()
    const page = startDashboardServer({
      view: new UnhealthyDaemon(busyStatus()),
      port,
      listen: ['127.0.0.1'],
      log: () => undefined,
    })
    closing.push(page.close)
    // Use the example configuration, with this test's target and shorter intervals.
    const config = parse(readFileSync(join(CONFIG, 'prometheus.yaml'), 'utf8'))
    config.global = { scrape_interval: '200ms', scrape_timeout: '200ms', evaluation_interval: '200ms' }
    config.scrape_configs[0].static_configs[0].targets = [`127.0.0.1:${port}`]
    writeFileSync(join(directory, 'prometheus.yaml'), stringify(config))
    cpSync(join(CONFIG, 'alerts.yaml'), join(directory, 'alerts.yaml'))
    const own = await freePort()
    at = `http://127.0.0.1:${own}`
    const server = spawn(
      'prometheus',
      [
        `--config.file=${join(directory, 'prometheus.yaml')}`,
        `--storage.tsdb.path=${join(directory, 'data')}`,
        `--web.listen-address=127.0.0.1:${own}`,
      ],
      { stdio: 'ignore' },
    )
    closing.push(async () => {
      server.kill()
      if (server.exitCode === null) await once(server, 'exit')
    })
    await eventually(async () => {
      expect((await ask('query?query=muster_build_info')).data).toMatchObject({
        result: [{ metric: { version: '1.2.3' } }],
      })
    })
  })
  afterAll(async () => {
    for (const close of closing.reverse()) await close()
  })

  it('finds no errors in muster’s metrics with `promtool check metrics`', async () => {
    const metrics = await new UnhealthyDaemon(busyStatus()).metrics()
    const { exitCode, stdout, stderr } = await execa('promtool', ['check', 'metrics'], {
      input: metrics,
      reject: false,
    })
    expect(`${stdout}${stderr}`).toBe('')
    expect(exitCode).toBe(0)
  })

  it('loads all of muster’s alert rules, and the sample metrics trigger exactly the expected rules', async () => {
    await eventually(async () => {
      const { data } = await ask('rules')
      expect(data).toMatchObject({
        groups: [{ rules: rules.map(({ alert }) => ({ name: alert, health: 'ok' })) }],
      })
    })
    const firing = []
    for (const { alert, expr } of rules) {
      const { status, data } = await ask(`query?query=${encodeURIComponent(expr)}`)
      expect(status, alert).toBe('success')
      if ((data as unknown as { result: unknown[] }).result.length > 0) firing.push(alert)
    }
    expect(firing).toEqual([
      'MusterMachineSilent',
      'MusterNoLeader',
      'MusterDatastoreUnhealthy',
      'MusterRolloutHalted',
      'MusterProblem',
      'MusterBackupNotCopied',
      'MusterBackupLate',
      'MusterBackupUnsound',
      'MusterPathStale',
    ])
  })

  it('fires muster’s alerts for an unhealthy cluster even if a second monitored cluster is healthy', async () => {
    const series = (figure: string, job: string, value: number) => ({
      series: `${figure}{job="${job}", instance="${job}-1"}`,
      values: `${value}x30`,
    })
    const figures = ['muster_has_leader', 'muster_distribution_healthy']
    const expected = ['MusterNoLeader', 'MusterDatastoreUnhealthy'].map((alertname) => ({
      eval_time: '25m',
      alertname,
      exp_alerts: [{ exp_labels: { job: 'shop-13', severity: 'critical' } }],
    }))
    const named = rules.filter(({ alert }) => expected.some(({ alertname }) => alertname === alert))
    writeFileSync(
      join(directory, 'two.yaml'),
      stringify({ groups: [{ name: 'muster', rules: named.map((rule) => ({ ...rule, annotations: {} })) }] }),
    )
    const tests = {
      rule_files: ['two.yaml'],
      tests: [
        {
          interval: '1m',
          input_series: figures.flatMap((figure) => [
            series(figure, 'shop-12', 1),
            series(figure, 'shop-13', 0),
          ]),
          alert_rule_test: expected,
        },
      ],
    }
    writeFileSync(join(directory, 'tests.yaml'), stringify(tests))
    const { exitCode, stdout, stderr } = await execa(
      'promtool',
      ['test', 'rules', join(directory, 'tests.yaml')],
      {
        reject: false,
      },
    )
    expect(exitCode, `${stdout}${stderr}`).toBe(0)
  })

  it('returns data for every query of the Grafana dashboard', async () => {
    // rate() returns no data until Prometheus has scraped twice.
    await eventually(async () => {
      for (const { title, targets } of panels) {
        for (const { expr: asked } of targets) {
          const expr = asked.replaceAll('$job', 'muster')
          const { data } = await ask(`query?query=${encodeURIComponent(expr)}`)
          expect((data as unknown as { result: unknown[] }).result, `${title}: ${expr}`).not.toEqual([])
        }
      }
    })
  })
})
