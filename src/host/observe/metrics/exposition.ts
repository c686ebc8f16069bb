/** Renders the metrics in Prometheus' text format. */
import { Counter, Gauge, Registry } from 'prom-client'
import { guarded, type OnBug } from '../../../core/status/guard.ts'
import { metricFactory, STATE_METRICS, type StateMetrics } from './state-metrics.ts'

export function renderMetrics(
  counters: ReadonlyMap<string, ReadonlyMap<string, CounterSeries>>,
  state: StateMetrics | null,
  onBug: OnBug,
): Promise<string> {
  const registry = new Registry()
  const addSafely = (name: string, add: () => void): void => guarded(onBug, `metrics.${name}`, add, undefined)

  for (const [name, allSeries] of counters) {
    addSafely('counters', () => exposeCounter(registry, name, [...allSeries.values()]))
  }
  addSafely('process', () => exposeProcess(registry))
  if (state !== null) {
    for (const [name, add] of Object.entries(STATE_METRICS)) addSafely(name, () => add(registry, state))
  }
  return registry.metrics()
}

const toMetricName = (name: string): string => name.replaceAll(/[^a-zA-Z0-9]+/g, '_').toLowerCase()

function exposeCounter(registry: Registry, name: string, allSeries: readonly CounterSeries[]): void {
  const labelNames = [...new Set(allSeries.flatMap((series) => Object.keys(series.labels)))].sort()
  const fullName = `muster_${toMetricName(name)}_total`
  if (registry.getSingleMetric(fullName) !== undefined) return

  const counter = metricFactory(Counter, registry)(fullName, `How often: ${name}`, ...labelNames)
  for (const series of allSeries) counter.inc(series.labels, series.count)
}

function exposeProcess(registry: Registry): void {
  const { user, system } = process.cpuUsage()
  metricFactory(Counter, registry)('process_cpu_seconds_total', 'CPU time of this daemon').inc(
    (user + system) / 1e6,
  )
  const gauge = metricFactory(Gauge, registry)
  gauge('process_resident_memory_bytes', 'Resident memory of this daemon').set(process.memoryUsage.rss())
  gauge('process_uptime_seconds', 'Time since this daemon started').set(process.uptime())
}

export type MetricLabels = Readonly<Record<string, string>>

export interface CounterSeries {
  readonly labels: MetricLabels
  count: number
}
