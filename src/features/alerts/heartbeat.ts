/** Pings the cluster's heartbeat URL from the leader, so that a monitoring service notices when the site goes dark. */
import { errorText } from '../../core/base/error-text.ts'
import { ControllerLoop } from '../../host/base/controller-loop.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { SealedSetting } from '../sealed-settings/sealed-setting.ts'
import { serveSetting } from '../sealed-settings/serve.ts'
import { type HeartbeatSetting, heartbeatSchema } from './api.ts'
import {
  describeTestResult,
  type ReceiverAnswer,
  receiverRefusalReason,
  refuseInDrill,
  sendToReceiver,
} from './receiver.ts'

/** Shorter than Uptime Kuma's default interval of 60 s, and within Healthchecks' limit of five pings a minute. */
const PING_INTERVAL_MS = 50_000

const summaryOf = ({ url }: HeartbeatSetting): { host: string } => ({ host: new URL(url).host })

export function heartbeatFeature(
  context: FeatureContext,
  intervalMs = PING_INTERVAL_MS,
): Feature & { readonly setting: SealedSetting<HeartbeatSetting> } {
  const { config, origin, status, log } = context
  const setting = new SealedSetting('heartbeat', heartbeatSchema, context)

  // Older releases of Uptime Kuma accept only GET.
  const ping = ({ url }: HeartbeatSetting, signal: AbortSignal): Promise<ReceiverAnswer> =>
    sendToReceiver(url, { method: 'GET', headers: {}, signal }, origin)

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile(signal) {
      const value = setting.value()
      if (value === null || config.backups.isDrill) return intervalMs

      const { self, cluster } = status()
      const refusal = cluster.leader === self.id ? receiverRefusalReason(await ping(value, signal)) : null
      if (refusal !== null) throw new Error(refusal)
      return intervalMs
    },
    onError(error, failures) {
      if (failures === 1) log('warn', 'event.heartbeat-failed', { why: errorText(error) })
      return intervalMs
    },
  })

  const settingHandlers = serveSetting(context, {
    setting,
    isForAgents: false,
    summaryOf,
    effectiveSetting() {
      const value = setting.value()
      return { source: value === null ? 'none' : 'cluster', value: value && summaryOf(value) }
    },
    async test(value, signal) {
      refuseInDrill(config.backups)
      const hint = 'copy the ping URL from the monitoring service, and check that this site can reach it'
      return [await describeTestResult(summaryOf(value).host, ping(value, signal), hint)]
    },
  })

  return {
    ...settingHandlers,
    setting,
    secrets: () => Object.values(setting.value() ?? {}),
    stop: () => loop.stop(),
  }
}
