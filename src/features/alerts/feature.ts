/** Records cluster events, watches for app outages, and sends both to a webhook. */

import { addAbortListener } from 'node:events'
import { Readable } from 'node:stream'
import * as z from 'zod'
import { acceptedAnswer, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import type { ClusterEvent } from '../../core/status/cluster-events.ts'
import { type BoundRoute, bindRoutes, jsonLines } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, peerCall } from '../../host/net/rpc/call.ts'
import type { QueryPeer } from '../../host/net/rpc/peers.ts'
import { remindOnRevoke } from '../sealed-settings/revocation.ts'
import { serveSetting, TestError } from '../sealed-settings/serve.ts'
import type { Shutdown } from '../shutdown/shutdown.ts'
import { EVENT_ROUTES } from './api.ts'
import { type ClusterWebhook, summarizeWebhook } from './cluster-webhook.ts'
import type { Outage } from './core/outages.ts'
import { DELIVERED_CALL, deliveredByOthers } from './delivered-events.ts'
import { type EventDelivery, startEventDelivery } from './delivery.ts'
import { OUTAGES_CALL, startOutageWatch } from './outage-watch.ts'
import { refuseInDrill } from './receiver.ts'

const EVENTS_CALL = peerCall({
  about: 'events',
  request: z.object({ follow: z.boolean() }),
  item: z.unknown(),
})

const REVOKE_REMINDER =
  'The revoked machine knows the webhook’s URL and key: replace them, and run `muster events webhook set`'

export function alertsFeature(
  context: FeatureContext,
  webhook: ClusterWebhook,
  shutdown: Pick<Shutdown, 'suppressesAlerts'>,
): Feature {
  const { config, status } = context
  const delivery = startEventDelivery({
    ...context,
    directory: config.stateDirectory,
    history: () => context.view.history(),
    webhook: () => (config.backups.isDrill ? null : webhook.current()),
    outages: (): readonly Outage[] => outageWatch.outages(),
    isQuiet: () => shutdown.suppressesAlerts('machines'),
    deliveredByOthers: (ids, signal) => deliveredByOthers(context, ids, signal),
  })
  const outageWatch = startOutageWatch({
    ...context,
    storedOutages: delivery.storedOutages,
    isQuiet: () => shutdown.suppressesAlerts('apps'),
  })

  const sendTestEvent: EventDelivery['test'] = async (hook) => {
    refuseInDrill(config.backups)
    return await delivery.test(hook)
  }

  const settingHandlers = serveSetting(context, {
    setting: webhook.setting,
    localConfigKey: 'events.webhook',
    isForAgents: true,
    summaryOf: (value) => summarizeWebhook(webhook.webhookOf(value)),
    effectiveSetting: () => webhook.effectiveSetting(),
    test: async (value) => [await sendTestEvent(webhook.webhookOf(value))],
  })
  const withReminder = remindOnRevoke(() => (webhook.setting.id() === null ? null : REVOKE_REMINDER))

  return {
    async stop() {
      await webhook.stop()
      await outageWatch.stop()
      await delivery.stop()
    },
    problems: () => [...delivery.problems(), ...webhook.problems()],
    secrets: () => webhook.secrets(),
    aroundCommand: (command, _, send) => withReminder(command, send),
    routes: [
      ...eventRoutes(context.ask, () => sendTestEvent().then(acceptedAnswer, testFailureAnswer)),
      ...settingHandlers.routes,
    ],
    peerCalls: [
      ...settingHandlers.peerCalls,
      webhook.peerCall,
      handleCall(EVENTS_CALL, ({ follow }, signal) =>
        follow ? followEvents(delivery, signal) : delivery.recent(),
      ),
      handleCall(DELIVERED_CALL, ({ ids }) => delivery.delivered(ids)),
      handleCall(OUTAGES_CALL, () => outageWatch.outages()),
    ],
    // Export the number of app outages, which only servers track. App names are omitted, because the metrics endpoint
    // has no authentication.
    metrics() {
      if (status().self.role !== 'server') return []
      const openOutages = outageWatch.outages().filter(({ up, isRisk }) => up === null && !isRisk)
      return [['muster_app_outages', 'Number of ongoing app outages', openOutages.length]]
    },
    recentEvents: () => delivery.recent(),
  }
}

function testFailureAnswer(error: unknown): CommandAnswer {
  if (error instanceof TestError) return refusedAnswer(error.message, error.hint)
  throw error
}

export const eventRoutes = (ask: QueryPeer, sendTestEvent: () => Promise<CommandAnswer>): BoundRoute[] =>
  bindRoutes(EVENT_ROUTES, {
    clusterEvents: ({ node, follow }, signal) =>
      jsonLines(ask(node, EVENTS_CALL, { follow: follow === '1' }, signal)),
    testEvent: () => sendTestEvent(),
  })

function followEvents(delivery: EventDelivery, signal: AbortSignal): AsyncIterable<ClusterEvent> {
  const events = new Readable({ objectMode: true, read: () => undefined })
  for (const event of delivery.recent()) events.push(event)
  const unsubscribe = delivery.follow((event) => signal.aborted || events.push(event))
  addAbortListener(signal, () => events.push(null))
  return events.once('close', unsubscribe)
}
