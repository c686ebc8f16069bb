/** The syntax of the OS upgrade settings. */
import ipaddr from 'ipaddr.js'
import * as z from 'zod'
import { parseSigningKey } from '../../host/os/images/minisign.ts'
import { parseReference } from '../../host/os/images/registry/reference.ts'
import { SLOT_KINDS } from '../../host/os/slot-settings.ts'
import {
  absolutePath,
  checkedString,
  duration,
  expecting,
  listItemSchema,
  oneOf,
  text,
  trueOrFalse,
} from '../reading/values.ts'

const HEALTH_TIMEOUT_MAX_MS = 600_000
/** The maximum drain timeout. It must be less than the time allowed for upgrading one machine (OS_ROLLOUT_STEP_TIMEOUT_MS). */
const DRAIN_TIMEOUT_MAX_MS = 900_000

export function osKeys() {
  const host = checkedString('the host of a registry', (value) =>
    parseReference(`${value}/any/image`)?.repository === 'any/image' && !value.includes('/')
      ? null
      : 'is not the host of a registry, such as registry.example.org:5000',
  )

  const mirror = checkedString('the host of a mirror', (value) =>
    parseReference(`${value}/any/image`)?.registry === value.split('/')[0]
      ? null
      : 'is not a mirror, such as mirror.example.org:5000, or mirror.example.org/docker-hub if its images are under a path',
  )

  const registry = listItemSchema({
    host,
    mirror,
    plain_http: trueOrFalse,
    username: text('a name'),
    password_file: text('a path'),
    ca_file: text('a path'),
  })

  return {
    slots: oneOf(['auto', ...SLOT_KINDS], `auto or one of ${SLOT_KINDS.join(', ')}`),
    exec: absolutePath,
    talos_node: checkedString('an IP address', (value) =>
      ipaddr.isValid(value) ? null : 'is not an IP address',
    ),
    keys: z
      .array(
        checkedString('a public key of minisign', (value) =>
          parseSigningKey(value) === null ? 'is not a minisign public key, which begins with RW' : null,
        ),
        expecting('a list of public keys'),
      )
      .max(16, 'has more than 16 items'),
    health: z
      .array(text('a command').max(4_096, expecting('a command')), expecting('a list of commands'))
      .max(16, 'has more than 16 items'),
    health_timeout: duration(HEALTH_TIMEOUT_MAX_MS, '10m'),
    drain_timeout: duration(DRAIN_TIMEOUT_MAX_MS, '15m'),
    accept_downtime: trueOrFalse,
    only_muster_reboots: trueOrFalse,
    kubernetes: trueOrFalse,
    registries: z.array(registry, expecting('a list of registries')).max(32, 'has more than 32 items'),
  }
}
