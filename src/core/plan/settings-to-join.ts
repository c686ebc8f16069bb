/**
 * A server that joins k3s during a rollout crashes if some settings differ from those of the server that it
 * goes through ("critical configuration value mismatch between servers"). As a member it gets the newest.
 */
import type { NodeId } from '../base/ids.ts'
import type { KubernetesSettings } from '../kubernetes/settings.ts'
import type { Plan } from './plan.ts'
import { newestSettings, revisionFor, revisionsInUse } from './revisions.ts'
import type { Revision } from './settings-rollout.ts'

export interface JoinSettings {
  readonly revision: Revision
  /** Members that accept them. */
  readonly through: readonly NodeId[]
}

/** The newest that a reachable member accepts; null if the newest of all will do. */
export function joinSettingsOf(plan: Plan, isThere: (member: NodeId) => boolean): JoinSettings | null {
  const target = newestSettings(plan)
  if (plan.settings.distribution !== 'k3s' || target === null) return null
  const { members } = plan.datastore
  const agreed = new Map(members.map((id) => [id, agreementOf(revisionFor(plan, id)?.settings)]))
  if (new Set([...agreed.values(), agreementOf(target.settings)]).size === 1) return null
  const through = ({ settings }: Revision): NodeId[] =>
    members.filter((id) => agreed.get(id) === agreementOf(settings))
  const open = revisionsInUse(plan).filter((one) => through(one).length > 0)
  const revision = open.find((one) => through(one).some(isThere)) ?? open[0]
  return revision === undefined ? null : { revision, through: through(revision) }
}

/** What k3s compares (`CriticalControlArgs`), except what muster sets itself. */
const COMPARED =
  /^--?(cluster-cidr|service-cidr|cluster-dns|cluster-domain|disable|disable-cloud-controller|disable-helm-controller|disable-network-policy|secrets-encryption|secrets-encryption-provider|flannel-ipv6-masq|flannel-ip-masq-disable-random-fully|flannel-external-ip|egress-selector-mode|supervisor-metrics)(=|$)/

/** Equal for servers that accept each other. Newer releases compare more, hence the version. */
function agreementOf(settings: KubernetesSettings | undefined): string {
  if (settings === undefined) return ''
  const { version, flannel, registry, server } = settings
  const said = server.args.flatMap((argument, at) => {
    const [, , end] = COMPARED.exec(argument) ?? []
    // `--disable servicelb`: the value is the next word.
    return end === undefined ? [] : [end === '=' ? argument : `${argument}=${server.args[at + 1] ?? ''}`]
  })
  return JSON.stringify([version, flannel, registry, server.replaceArgs, said.sort()])
}
