"""The model, the data and the training loop."""

import numpy as np
import torch
from sklearn.datasets import load_digits
from torch import nn
from torch.utils.data import DataLoader, TensorDataset


def build_model() -> nn.Module:
    """Create a CNN for 8 x 8 grayscale images."""
    return nn.Sequential(
        nn.Conv2d(1, 16, 3, padding=1),
        nn.BatchNorm2d(16),
        nn.ReLU(),
        nn.Conv2d(16, 32, 3, padding=1),
        nn.BatchNorm2d(32),
        nn.ReLU(),
        nn.MaxPool2d(2),
        nn.Flatten(),
        nn.Linear(32 * 4 * 4, 64),
        nn.ReLU(),
        nn.Linear(64, 10),
    )


def split_dataset(images: torch.Tensor, labels: torch.Tensor) -> tuple[TensorDataset, TensorDataset]:
    """Return the training rows and a held-out fifth."""
    held_out = torch.randperm(len(labels), generator=torch.Generator().manual_seed(0)) < len(labels) // 5
    return TensorDataset(images[~held_out], labels[~held_out]), TensorDataset(
        images[held_out], labels[held_out]
    )


def load_dataset() -> tuple[TensorDataset, TensorDataset]:
    """Return the clients' rows and the server's test set."""
    pixels, labels = load_digits(return_X_y=True)
    return split_dataset(torch.tensor(pixels / 16).float().reshape(-1, 1, 8, 8), torch.tensor(labels))


def load_partition(index: int, count: int, alpha: float, seed: int) -> tuple[TensorDataset, TensorDataset]:
    """Return one client's training and validation sets. Each label is divided by Dirichlet proportions."""
    images, labels = load_dataset()[0].tensors
    rng = np.random.default_rng(seed)
    shares = rng.dirichlet([alpha] * count, size=10)
    rows = torch.tensor([rng.choice(count, p=shares[label]) for label in labels.tolist()]) == index
    if rows.sum() < 5:
        raise ValueError(f"partition {index} has fewer than 5 rows; raise dirichlet-alpha or use fewer nodes")
    return split_dataset(images[rows], labels[rows])


def train_model(
    model: nn.Module, data: TensorDataset, epochs: int, batch_size: int, learning_rate: float
) -> float:
    """Train with SGD and return the mean loss."""
    optimizer = torch.optim.SGD(model.parameters(), lr=learning_rate, momentum=0.9)
    model.train()
    total = 0.0
    for _ in range(epochs):
        for images, labels in DataLoader(data, batch_size, shuffle=True):
            loss = nn.functional.cross_entropy(model(images), labels)
            optimizer.zero_grad()
            loss.backward()
            optimizer.step()
            total += loss.item() * len(labels)
    return total / (epochs * len(data))


@torch.no_grad()
def measure_accuracy(model: nn.Module, data: TensorDataset) -> float:
    """Return the fraction of correct predictions."""
    images, labels = data.tensors
    return (model.eval()(images).argmax(dim=1) == labels).float().mean().item()
