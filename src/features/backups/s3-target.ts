/** Defines the bucket that a server uses, which is either the machine's own or the cluster's. */
import type { Secret } from '../../core/base/secret.ts'
import { readS3Keys, type S3Keys } from '../../host/base/s3/s3-keys.ts'

/** A machine's own bucket has a credentials file. The cluster's bucket has its keys in the plan. */
export type S3Target = {
  /** The S3 bucket's URL, such as `https://HOST[:PORT]/BUCKET[/PREFIX]`. s3-address.ts lists all accepted forms. */
  readonly address: string
  readonly region: string
} & ({ readonly credentialsFile: string } | { readonly keys: Secret<S3Keys> })

export const loadS3Keys = (target: S3Target): S3Keys =>
  'keys' in target ? target.keys.reveal() : readS3Keys(target.credentialsFile)

/** Names the places where the user has set the parts of a bucket, for hints. */
export function settingNames(target: S3Target): Record<'keysFile' | 'region' | 'url', string> {
  if ('credentialsFile' in target) {
    return { keysFile: target.credentialsFile, region: 'backups.s3_region', url: 'backups.s3' }
  }
  return {
    keysFile: 'the input of `muster snapshot bucket set`',
    region: '--region, or `region` in fleet.yaml',
    url: 'the bucket’s URL',
  }
}

/** Returns a function that gives the object for the current bucket, and builds a new one after the bucket has changed. */
export function cachePerTarget<T>(
  current: () => S3Target | null,
  build: (target: S3Target | null) => T,
): () => T {
  let cached: { readonly target: S3Target | null; readonly built: T } | null = null
  return () => {
    const target = current()
    if (cached?.target !== target) cached = { target, built: build(target) }
    return cached.built
  }
}
