/** Defines the schema and defaults of the keys under `muster.distribution:`. */

import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import type { DistributionKind } from '../../core/base/settings.ts'
import { isLabelName, isLabelValue, isTaint, TAINT_SYNTAX } from '../../core/kubernetes/labels.ts'
import { FILE_NAME_PATTERN, parseK3sVersion } from '../../core/kubernetes/settings.ts'
import { describeValue } from '../config-error.ts'
import { externalDbError } from '../local/addresses.ts'
import { withoutQuotes } from '../reading/shell-words.ts'
import {
  absolutePath,
  checkedString,
  expecting,
  listItemSchema,
  oneOf,
  section,
  stringMap,
  text,
  trueOrFalse,
} from '../reading/values.ts'
import { argumentError, variableError } from './argument-checks.ts'

export const DISTRIBUTION_DEFAULTS = {
  kind: 'k3s',
  /**
   * The default flannel backend. VXLAN works on any network, whereas host-gw needs the mesh or a shared layer 2
   * network.
   */
  flannel: 'vxlan',
  kubevip: {
    mode: 'manifest',
    /** This is the kube-vip version that Kairos uses by default. */
    version: 'v1.2.3',
    image: 'ghcr.io/kube-vip/kube-vip',
  },
} as const

const DISTRIBUTION_KINDS: readonly DistributionKind[] = ['k3s', 'k0s', 'etcd', 'none']

const ARGUMENT_COUNT_MAX = 64

const labelError = (name: string): string | null => (isLabelName(name) ? null : 'is not a valid label name')

const taintError = (value: string): string | null =>
  isTaint(value) ? null : `must be ${TAINT_SYNTAX}, not ${describeValue(value)}`

/** Expands the short form of a manifest entry: a path becomes `{file: …}`, and a URL becomes `{url: …}`. */
export function expandManifestEntry(value: unknown): unknown {
  if (typeof value !== 'string' || value.includes('\n')) return value
  return /^https?:\/\//.test(value) ? { url: value } : { file: value }
}

export function distributionKeys() {
  const roleArguments = roleArgumentKeys()
  const kubevip = kubevipKeys()

  const url = publicUrlSchema()
  const checksum = text('a SHA-256 checksum, or a file of them')
  const binary = section({ url, checksum })

  const downloadsByArchitecture = { amd64: binary, arm64: binary, arm: binary }

  const image = listItemSchema({
    url,
    checksum,
    name: text('a name').regex(FILE_NAME_PATTERN, expecting('the name of a file')),
  })

  const manifest = manifestSchema(url, checksum)
  const rule = nodeRuleSchema()

  const hook = text('a command').max(4_096, expecting('a command'))
  const hookList = z.array(hook, expecting('a list of commands')).max(32, 'has more than 32 items')

  const sections = {
    agent: roleArguments,
    kubevip,
    hooks: { before: hookList, after: hookList },
    download: downloadsByArchitecture,
    ...Object.fromEntries(
      Object.keys(downloadsByArchitecture).map((arch) => [`download.${arch}`, { url, checksum }]),
    ),
  }

  const distribution = {
    kind: oneOf(DISTRIBUTION_KINDS, 'k3s, k0s, etcd or none'),
    version: checkedString('a release such as v1.33.10+k3s1', (value) =>
      parseK3sVersion(value) === null
        ? `must be a release such as v1.33.10+k3s1 or v1.36.1+k0s.0, not ${describeValue(value)}`
        : null,
    ),
    bin: absolutePath,
    bin_dir: absolutePath,
    data_dir: absolutePath,
    download: section(downloadsByArchitecture),
    images: z.array(image, expecting('a list of archives')).max(16, 'has more than 16 items'),
    manifests: z.array(manifest, expecting('a list of manifests')).max(32, 'has more than 32 items'),
    ...roleArguments,
    agent: section(roleArguments),
    flannel: oneOf(['vxlan', 'host-gw', 'none'], 'vxlan, host-gw or none'),
    registry: trueOrFalse,
    external_db: checkedString('the URL of a datastore', externalDbError),
    external_db_file: text('a path'),
    kubevip: section(kubevip),
    /** Node labels and taints for the machines that match each rule. */
    rules: z.array(rule, expecting('a list of rules')).max(64, 'has more than 64 items'),
    hooks: section(sections.hooks),
  }

  return { distribution, sections }
}

/** The keys that servers and agents each have for their arguments and environment. */
function roleArgumentKeys() {
  const argument = z.preprocess(
    (value) => (typeof value === 'string' ? withoutQuotes(value) : value),
    checkedString('an argument such as --disable=traefik', argumentError),
  )
  const args = z
    .array(argument, expecting('a list of arguments'))
    .max(ARGUMENT_COUNT_MAX, `has more than ${ARGUMENT_COUNT_MAX} items`)

  return {
    args,
    env: stringMap('a string', variableError),
    replace_args: trueOrFalse,
    replace_env: trueOrFalse,
  }
}

/** A URL must not contain credentials, because it is stored in the plan, which every member can read. */
function publicUrlSchema() {
  return checkedString('a URL', (value) => {
    if (!/^https?:\/\//.test(value) || !URL.canParse(value)) return 'must begin with https:// or http://'
    if (value.length > 1_024) return 'has more than 1024 characters'
    const { username, password } = new URL(value)
    return username === '' && password === '' ? null : 'must not contain a user name or password'
  })
}

function manifestSchema(url: z.ZodType<string, string>, checksum: z.ZodString) {
  return z.preprocess(
    expandManifestEntry,
    listItemSchema({
      url,
      checksum,
      file: text('a path'),
      content: text('the text of a manifest'),
      name: text('a name').max(200, expecting('a short name')),
      chart: text('the name of a Helm chart, or an oci:// URL'),
      repo: url,
      version: text('a chart version such as 1.5.0'),
      namespace: text('a namespace').regex(
        /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/,
        expecting('a namespace such as shop'),
      ),
      values: text('the text of a values file, written after `values: |`'),
    }),
  )
}

function kubevipKeys() {
  return {
    eip: checkedString('an IP address', (value) =>
      ipaddr.isValid(value) ? null : `is not an IP address: ${describeValue(value)}`,
    ),
    interface: text('the name of an interface').max(15, expecting('the name of an interface')),
    mode: oneOf(['manifest', 'static-pod'], 'manifest or static-pod'),
    version: text('a version').max(64, expecting('a version')),
    image: text('an image').max(256, expecting('an image')),
  }
}

/** A rule that gives labels and taints to the nodes that it matches. */
function nodeRuleSchema() {
  const glob = text('a name with * and ?').max(63, expecting('a name with * and ?'))

  return listItemSchema({
    names: z.array(glob, expecting('a list of names')).min(1, 'is empty').max(64, 'has more than 64 items'),
    role: oneOf(['server', 'agent'], 'server or agent'),
    labels: stringMap('a string', labelError).superRefine((labels, context) => {
      for (const [name, value] of Object.entries(labels)) {
        if (!isLabelValue(value)) {
          context.addIssue({
            code: 'custom',
            path: [name],
            message: `this is not a valid label value: ${describeValue(value)}`,
          })
        }
      }
    }),
    taints: z
      .array(checkedString('a taint', taintError), expecting('a list of taints'))
      .max(32, 'has more than 32 items'),
  })
}
