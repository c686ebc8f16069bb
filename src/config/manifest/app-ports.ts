/** Finds the ports of a machine that a manifest's objects take, and describes their conflicts. */
import type { Explanation } from '../../core/base/problem.ts'
import { findPortConflicts, type PortUse } from '../../core/kubernetes/host-ports.ts'
import { editDocuments } from './kubernetes-yaml.ts'
import { arrayOrEmpty, containersOf, POD_SPEC_PATHS, valueAtPath } from './object-checks.ts'
import { identifyManifestObject, parseManifestValues } from './read-manifest.ts'

/** Only documents with such a field are parsed. A schema that merely defines the field does not match. */
const PORT_FIELD =
  /(?:hostPort|nodePort)"?:[ \t]*\d|hostNetwork"?:[ \t]*[tTyYoO]|type"?:[ \t]*["']?LoadBalancer/

export const mayTakePorts = (text: string): boolean => PORT_FIELD.test(text)

/** @param hasServiceLb whether a LoadBalancer Service takes its ports on every machine */
export function appPorts(text: string, hasServiceLb: boolean): PortUse[] {
  if (!mayTakePorts(text)) return []
  const documents = editDocuments(text, (document) => (mayTakePorts(document) ? document : '\n'))

  return parseManifestValues(documents).flatMap((value) => {
    const object = identifyManifestObject(value)
    if (object === null) return []
    const ports = object.kind === 'Service' ? servicePorts(value, hasServiceLb) : podPorts(value)
    return [...new Set(ports)].map((port) => ({ port, user: `the ${object.kind} ${object.name}` }))
  })
}

function readPorts(owner: unknown, fields: readonly string[]): string[] {
  return arrayOrEmpty(valueAtPath(owner, 'ports')).flatMap((entry) => {
    const protocol = String(valueAtPath(entry, 'protocol') ?? 'TCP').toLowerCase()
    const numbers = fields.map((field) => valueAtPath(entry, field)).filter(Number.isInteger)
    return numbers.map((number) => `${number}/${protocol}`)
  })
}

function servicePorts(service: unknown, hasServiceLb: boolean): string[] {
  const spec = valueAtPath(service, 'spec')
  const isOnMachines =
    hasServiceLb && valueAtPath(spec, 'type') === 'LoadBalancer' && !valueAtPath(spec, 'loadBalancerClass')
  return readPorts(spec, isOnMachines ? ['port', 'nodePort'] : ['nodePort'])
}

function podPorts(workload: unknown): string[] {
  const isOnHost = POD_SPEC_PATHS.some((path) => valueAtPath(workload, ...path, 'hostNetwork') === true)
  return containersOf(workload).flatMap((container) =>
    readPorts(container, [isOnHost ? 'containerPort' : 'hostPort']),
  )
}

export const appPortConflicts = (wanted: readonly PortUse[], taken: readonly PortUse[]): Explanation[] =>
  findPortConflicts(wanted, taken).map((conflict) => ({
    message: `${conflict.wanted.user} takes the machine’s port ${conflict.wanted.port}, which ${conflict.taken.user} needs`,
    hint:
      conflict.taken.key === undefined
        ? 'give the app another port'
        : `give the app another port, or first change muster.${conflict.taken.key} on all machines`,
  }))
