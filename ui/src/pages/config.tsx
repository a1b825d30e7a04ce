// The configuration that this process runs with.

import { Button } from '@mantine/core';
import { useState } from 'react';

import { useApi } from '../api';
import { Answered, Card, Empty, Page, Yaml } from '../parts';
import { copy } from '../query/export';

export default function ConfigPage() {
  const config = useApi<{ yaml: string }>('status/config');
  const [said, setSaid] = useState('');
  const text = config.data?.data.yaml;
  const copying = text && (
    <>
      <Button size="compact-sm" variant="default" onClick={() => copy(text).then(() => setSaid('Copied'), (error: Error) => setSaid(`Not copied: ${error.message}`))}>
        Copy
      </Button>
      <span role="status">{said}</span>
    </>
  );
  return (
    <Page title="Configuration" aside={copying}>
      <Card>
        <Answered of={config}>
          {({ yaml }) =>
            yaml ? (
              <Yaml of={yaml} label="Configuration as YAML" />
            ) : (
              <Empty title="This server does not show its configuration">It is in the file that --config.file names.</Empty>
            )
          }
        </Answered>
      </Card>
    </Page>
  );
}
