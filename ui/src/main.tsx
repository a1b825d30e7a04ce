// Starts the page: theme, data, routes.

import '@mantine/core/styles/baseline.css';
import '@mantine/core/styles/default-css-variables.css';
import '@mantine/core/styles/global.css';
import '@mantine/core/styles/VisuallyHidden.css';
import '@mantine/core/styles/UnstyledButton.css';
import '@mantine/core/styles/CloseButton.css';
import '@mantine/core/styles/Loader.css';
import '@mantine/core/styles/ActionIcon.css';
import '@mantine/core/styles/Button.css';
import '@mantine/core/styles/Burger.css';
import '@mantine/core/styles/Input.css';
import '@mantine/core/styles/InlineInput.css';
import '@mantine/core/styles/Switch.css';
import '@mantine/core/styles/Tabs.css';
import '@mantine/core/styles/Alert.css';
import '@mantine/core/styles/NavLink.css';
import '@mantine/core/styles/AppShell.css';
import './styles.css';

import { createTheme, MantineProvider, type CSSVariablesResolver } from '@mantine/core';
import { hashKey, QueryClient, QueryClientProvider } from '@tanstack/react-query';
import { StrictMode } from 'react';
import { createRoot } from 'react-dom/client';
import { BrowserRouter } from 'react-router';

import { base } from './api';
import { App } from './app';
import { chosenClusters } from './clusters/choice';
import { standpoint } from './clusters/standpoint';

const theme = createTheme({
  primaryColor: 'indigo',
  primaryShade: { light: 8, dark: 8 },
  defaultRadius: 'sm',
  fontFamily: 'system-ui, -apple-system, "Segoe UI", Roboto, "DejaVu Sans", sans-serif',
  fontFamilyMonospace: 'ui-monospace, SFMono-Regular, Menlo, Consolas, "DejaVu Sans Mono", monospace',
});

/** The library's own dimmed and placeholder greys are too faint to read. */
const variables: CSSVariablesResolver = () => ({
  variables: {},
  light: {
    '--mantine-color-dimmed': '#59616d',
    '--mantine-color-placeholder': '#646c78',
    '--mantine-color-error': 'var(--bad)',
    '--mantine-color-body': '#ffffff',
  },
  dark: {
    '--mantine-color-dimmed': '#a9b1bd',
    '--mantine-color-placeholder': '#9aa3b0',
    '--mantine-color-error': 'var(--bad)',
    '--mantine-color-body': '#1d2128',
    '--mantine-color-text': '#dfe3ea',
    '--mantine-color-dark-6': '#232831',
    '--mantine-color-default': '#272c35',
    '--mantine-color-default-border': '#454c59',
  },
});

const client = new QueryClient({
  defaultOptions: {
    // By default, requests would wait without a word while the browser is offline.
    mutations: { networkMode: 'always' },
    queries: {
      networkMode: 'always',
      retry: false,
      refetchOnWindowFocus: false,
      staleTime: 1000,
      // The same question to other clusters has another answer.
      queryKeyHashFn: (key) => hashKey([chosenClusters(), standpoint(), key]),
    },
  },
});

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <MantineProvider theme={theme} defaultColorScheme="auto" cssVariablesResolver={variables}>
      <QueryClientProvider client={client}>
        <BrowserRouter basename={base.replace(/\/$/, '') || '/'}>
          <App />
        </BrowserRouter>
      </QueryClientProvider>
    </MantineProvider>
  </StrictMode>,
);
