/** Registers `muster bundle` and its subcommands. */

import type { Command } from 'commander'
import type { Context } from '../../../cli/framework/context.ts'
import { HELP_GROUPS } from '../../../cli/framework/help-groups.ts'
import { addBundleCheck } from './check.ts'
import { addBundleFetch } from './fetch.ts'
import { addBundleLoad } from './load.ts'
import { addBundleMake } from './make.ts'

const HELP = `
Create the bundle from the cluster's configuration file, on a computer with internet access:
  muster bundle make my-cluster.yaml
Load the bundle on one machine at the site, which distributes it to the others:
  sudo muster bundle load /media/stick/shop-12-v1.33.10+k3s1.tar`

export function addBundle(program: Command, context: Context): Command {
  const bundle = program
    .command('bundle')
    .usage('<command> [options]')
    .helpCommand(false)
    .helpGroup(HELP_GROUPS.setup)
    .summary('create and load bundles for sites without internet access')
    .description(
      'Manages offline bundles. A bundle is one file with everything that an air-gapped site needs: muster, k3s, k0s or etcd, container images and operating system images.',
    )
    .addHelpText('after', HELP)
  addBundleMake(bundle, context)
  addBundleCheck(bundle, context)
  addBundleLoad(bundle, context)
  addBundleFetch(bundle, context)
  return bundle
}
