/** Keeps Prometheus counters named after log events: `message.refused` becomes muster_message_refused_total. */
import { type OnBug, rethrow } from '../../../core/status/guard.ts'
import type { CounterSeries, MetricLabels } from './exposition.ts'
import type { StateMetrics } from './state-metrics.ts'

export interface Metrics {
  /** Increments a counter. Label values must not come from a peer, whose input is untrusted. */
  count(name: string, labels?: MetricLabels): void
  value(name: string, labels?: MetricLabels): number
  /** Renders the metrics in Prometheus' text format. If `state` is null, the cluster state metrics are omitted. */
  text(state: StateMetrics | null, onBug?: OnBug): Promise<string>
}

export const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

/** The maximum number of series per counter. Further label combinations are counted under `other`. */
const SERIES_MAX = 64
const COUNTERS_MAX = 512

export function createMetrics(): Metrics {
  const counters = new Map<string, Map<string, CounterSeries>>()

  const getOrCreateSeries = (name: string, labels: MetricLabels): CounterSeries => {
    const counterName = counters.has(name) || counters.size < COUNTERS_MAX ? name : 'other'
    const seriesByLabels = counters.get(counterName) ?? new Map<string, CounterSeries>()
    counters.set(counterName, seriesByLabels)

    const effectiveLabels =
      seriesByLabels.has(labelsKey(labels)) || seriesByLabels.size < SERIES_MAX
        ? labels
        : overflowLabels(labels)
    const series = seriesByLabels.get(labelsKey(effectiveLabels)) ?? { labels: effectiveLabels, count: 0 }
    seriesByLabels.set(labelsKey(effectiveLabels), series)
    return series
  }

  return {
    count(name, labels = {}) {
      getOrCreateSeries(name, labels).count += 1
    },
    value: (name, labels = {}) => counters.get(name)?.get(labelsKey(labels))?.count ?? 0,
    async text(state, onBug = rethrow) {
      // Load prom-client on the first scrape, to save memory on machines that are never scraped.
      const { renderMetrics } = await import('./exposition.ts')
      return await renderMetrics(counters, state, onBug)
    },
  }
}

const labelsKey = (labels: MetricLabels): string => JSON.stringify(Object.entries(labels).sort())

const overflowLabels = (labels: MetricLabels): MetricLabels =>
  Object.fromEntries(Object.keys(labels).map((name) => [name, 'other']))
